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
  build_previous_images
}

# It has no binary of ours, and tests also use it for its Python.
build_ledger_image() {
  if [ -f $images/ledger.name ]; then return; fi
  python_image
  build_image $images ledger ledger
}

# The images of the last release, from which tests upgrade.
build_previous_images() {
  local programs name
  programs=$(released_programs "$last_release" raftctl raft-replicator raft-operator)
  for name in operator node replicator; do build_image "$programs" "raft-$name" "$name-previous"; done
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
  buildah bud --quiet --isolation chroot --pull-never --build-context build="$1" -f deploy/Dockerfile --target "$2" -t "$image" . >/dev/null
  mkdir -p "$images"
  rm -f "$images/$3.tar"
  buildah push --quiet "$image" "docker-archive:$images/$3.tar:$image"
  echo "$image" >"$images/$3.name"
}

# The base of the ledger's image. A host that cannot pull gets a stand-in of the same name: Debian from its mirror, with its own Python.
python_image() {
  local image sources container home certificates=/etc/ssl/certs/ca-certificates.crt
  image=$(sed -n 's/^ARG PYTHON_IMAGE=//p' deploy/Dockerfile)
  if buildah inspect --type image "$image" &>/dev/null || buildah pull --quiet "$image" &>/dev/null; then return; fi
  for sources in /etc/apt/sources.list.d/{debian,ubuntu}.sources /etc/apt/sources.list; do
    if [ -s "$sources" ]; then break; fi
  done
  container=$(buildah from scratch)
  # shellcheck disable=SC1091
  mmdebstrap --quiet --variant=minbase --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/man/*' \
    --dpkgopt='path-exclude=/usr/share/locale/*' "$(. /etc/os-release && echo "$VERSION_CODENAME")" target/debian.tar - <"$sources"
  buildah add --quiet "$container" target/debian.tar / >/dev/null
  home=$(python3 -c 'import sys; print(sys.base_prefix)')
  (cd "$home" && tar --create --exclude={test,idlelib,'*.a','*.opt-?.pyc'} bin/python3* lib/*.so* lib/python3.*) >target/python.tar
  buildah add --quiet "$container" target/python.tar /usr/local >/dev/null
  # With these, pip also trusts a mirror of this host.
  buildah copy --quiet "$container" $certificates $certificates >/dev/null
  buildah config --env PATH=/usr/local/bin:/usr/bin:/bin --env PIP_CERT=$certificates "$container"
  buildah commit --quiet --rm "$container" "$image" >/dev/null
  rm target/{debian,python}.tar
}
