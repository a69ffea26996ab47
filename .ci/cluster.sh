# The cluster and the images for tests/kubernetes. Sourced by .ci/run.
#
# If KUBECONFIG is set, its cluster has to have the images of RAFT_TEST_IMAGES, and nothing is built or started here.

# shellcheck disable=SC2154
k8s=$shared/k8s
# The archives of images. Each is named as its image is in RAFT_TEST_IMAGES.
images=target/ci/images
if [[ ! ${KUBECONFIG-} ]]; then export CI_OWN_CLUSTER=1; fi

# Starts a cluster with the images that every test needs, made of the binaries in target/debug. It is left running.
step_cluster() {
  if [[ ! ${CI_OWN_CLUSTER-} ]]; then return; fi
  if [ -x "$k8s/up" ]; then
    start_cluster
    # shellcheck disable=SC1091
    . "$k8s/env"
    export RAFT_TEST_NODE_FAULT="$PWD/.ci/node-fault"
  else
    start_kind
  fi
  local programs name
  programs=$(stripped raft-operator raftctl raft-replicator)
  for name in operator node replicator; do build_image "$programs" "raft-$name" "$name"; done
  rm -r "$programs"
  load_images operator node replicator
}

# The images that only some tests need.
step_more_images() {
  if [[ ! ${CI_OWN_CLUSTER-} ]]; then return; fi
  local programs
  programs=$(stripped raftctl key-value)
  debian_image
  build_image "$programs" key-value key-value
  build_image "$programs" ledger ledger
  # The same binaries under another name: pods change to it when a test changes their image.
  build_image "$programs" raft-node node-next
  rm -r "$programs"
  build_released_images 5b0c534 released node replicator
  build_released_images 93444da second operator node replicator
  build_released_images 5ddadeb2 third operator node replicator
  build_released_images 18241df4 previous operator node replicator
  load_images key-value ledger node-next {node,replicator}-released {operator,node,replicator}-{second,third,previous}
}

# Images of a released commit, from which a test upgrades.
build_released_images() { # COMMIT SUFFIX NAME...
  local programs name
  programs=$(mktemp -d)
  for name in raftctl raft-replicator raft-operator; do
    # shellcheck disable=SC2154
    xz --decompress --stdout "$releases/$1/bin/$name.xz" >"$programs/$name"
  done
  chmod +x "$programs"/*
  for name in "${@:3}"; do build_image "$programs" "raft-$name" "$name-$2"; done
  rm -r "$programs"
}

# A host that is busy with something else can be too slow for the limits of "up", which begins anew when called again.
start_cluster() {
  local try state
  # shellcheck disable=SC1091,SC2153
  state=$(. "$k8s/env" && echo "$STATE")
  for try in 1 2 3; do
    if "$k8s/up"; then return; fi
    echo "try $try of 3 to start a cluster failed; the last lines of its logs:" >&2
    uptime >&2
    tail --quiet --lines=3 "$state"/log/{kubelet,containerd}-*.log "$state"/log/apiserver.log 2>/dev/null | cut -c -300 >&2 || true
    "$k8s/down"
  done
  return 1
}

start_kind() {
  docker info &>/dev/null ||
    fail "no cluster for tests/kubernetes: start Docker for kind, or set KUBECONFIG and RAFT_TEST_IMAGES, as docs/internals/testing.md says"
  go_binary kind sigs.k8s.io/kind@v0.33.0
  helm_binary
  export CI_KIND=1 KUBECONFIG=$PWD/target/ci/kubeconfig RAFT_TEST_NODE_FAULT=$PWD/tests/kubernetes/kind
  tests/kubernetes/kind up
  command -v kubectl >/dev/null || docker cp raft-test-control-plane:/usr/bin/kubectl target/ci/tools/bin
}

# Prints a new directory with these binaries, without their symbols.
stripped() { # BINARY...
  local directory name
  directory=$(mktemp -d)
  for name in "$@"; do strip -o "$directory/$name" "target/debug/$name" || return; done
  echo "$directory"
}

build_image() { # BINARIES TARGET NAME
  local image=localhost/$2:ci-$3
  buildah bud --quiet --isolation chroot --pull-never --build-context build="$1" -f deploy/Dockerfile \
    --build-arg DEBIAN_IMAGE=localhost/debian:ci --target "$2" -t "$image" . >/dev/null
  mkdir -p "$images"
  rm -f "$images/$3.tar"
  buildah push --quiet "$image" "docker-archive:$images/$3.tar:$image"
  echo "$image" >"$images/$3.name"
}

# Copies images to the Kubernetes nodes, and lists them in RAFT_TEST_IMAGES.
load_images() { # NAME...
  local name
  for name in "$@"; do
    if [[ ${CI_KIND-} ]]; then tests/kubernetes/kind load "$images/$name.tar"; else "$k8s/load" "$images/$name.tar"; fi
    RAFT_TEST_IMAGES+=${RAFT_TEST_IMAGES:+,}$name=$(<"$images/$name.name")
  done
  export RAFT_TEST_IMAGES
}

# The base of the ledger's image: the public Debian image, or an image of the packages in this host's mirror.
debian_image() {
  local image=localhost/debian:ci sources container
  buildah inspect --type image "$image" >/dev/null 2>&1 && return
  if buildah pull --quiet docker.io/library/debian:trixie-slim >/dev/null 2>&1; then
    buildah tag docker.io/library/debian:trixie-slim "$image"
    return
  fi
  for sources in /etc/apt/sources.list.d/{debian,ubuntu}.sources /etc/apt/sources.list; do
    if [ -s "$sources" ]; then break; fi
  done
  container=$(buildah from scratch)
  # shellcheck disable=SC1091
  mmdebstrap --quiet --variant=minbase --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/man/*' \
    --dpkgopt='path-exclude=/usr/share/locale/*' "$(. /etc/os-release && echo "$VERSION_CODENAME")" target/debian.tar - <"$sources"
  buildah add --quiet "$container" target/debian.tar / >/dev/null
  buildah commit --quiet --rm "$container" "$image" >/dev/null
  rm target/debian.tar
}
