# Builds the images for tests/kubernetes, from the binaries in target/debug. Sourced by .ci/run.
# shellcheck disable=SC2154

# The archives of images. Each is named as its image is in RAFT_TEST_IMAGES.
images=target/ci/images

# The images that every test needs.
step_images() {
  local programs name
  rm -rf $images
  programs=$(stripped raft-operator raftctl raft-replicator)
  for name in operator node replicator; do build_image "$programs" "raft-$name" "$name"; done
  rm -r "$programs"
}

# The images that only some tests need.
step_more_images() {
  if [[ ${KUBECONFIG-} ]]; then return; fi
  local programs
  programs=$(stripped raftctl key-value)
  build_ledger_image
  build_image "$programs" key-value key-value
  # The same binaries under another name: pods change to it when a test changes their image.
  build_image "$programs" raft-node node-next
  rm -r "$programs"
  build_released_images 5b0c534 released node replicator
  build_released_images 93444da second operator node replicator
  build_released_images 5ddadeb2 third operator node replicator
  build_released_images 18241df4 fourth operator node replicator
  build_released_images "$last_release" previous operator node replicator
}

# It has no binary of ours, and tests also use it for its Python.
build_ledger_image() {
  if [ -f $images/ledger.name ]; then return; fi
  debian_image
  build_image $images ledger ledger
}

# Images of a released commit, from which a test upgrades.
build_released_images() { # COMMIT SUFFIX NAME...
  local programs name
  programs=$(released_programs "$1" raftctl raft-replicator raft-operator)
  for name in "${@:3}"; do build_image "$programs" "raft-$name" "$name-$2"; done
  rm -r "$programs"
}

# Prints a new directory with these binaries of a released commit.
released_programs() { # COMMIT BINARY...
  local directory name
  directory=$(mktemp -d)
  for name in "${@:2}"; do xz --decompress --stdout "$releases/$1/bin/$name.xz" >"$directory/$name" || return; done
  chmod +x "$directory"/*
  echo "$directory"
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
