# The steps of .ci/run, one function each. All that run programs use the same compiled programs, in target/release.

shared=../shared

# Everything is compiled once, so incremental compilation would only take disk space.
export CARGO_INCREMENTAL=0
export RUST_BACKTRACE=0
export RAFT_TEST_REQUIRE_ALL=1
PATH+=:$PWD/target/ci/prometheus/usr/bin

step_tools() {
  local missing=() tool
  for tool in buildah containerd ctr runc mount ip iptables-restore unshare nsenter g++ mkfs.btrfs mmdebstrap protoc grpc_python_plugin shellcheck dpkg-shlibdeps faketime; do
    command -v "$tool" >/dev/null || missing+=("$tool")
  done
  # Debian's Python, even if another comes first on PATH.
  /usr/bin/python3 -c 'import grpc' 2>/dev/null || missing+=(python3-grpcio)
  /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
  if ((${#missing[@]})); then
    apt-get -qq update
    DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends \
      buildah containerd runc mount iproute2 iptables util-linux g++ libc6-dev btrfs-progs \
      mmdebstrap python3-grpcio python3-venv protobuf-compiler protobuf-compiler-grpc shellcheck dpkg-dev faketime >/dev/null
  fi
  # Ubuntu has no such package. The test of the live page is left out there.
  command -v chromium >/dev/null || { apt-get -qq update && apt-get -qq install -y --no-install-recommends chromium >/dev/null; } ||
    echo "There is no Chromium."
  go_program grpcurl github.com/fullstorydev/grpcurl/cmd/grpcurl@v1.9.4
  go_program versitygw github.com/versity/versitygw/cmd/versitygw@v1.8.0
  cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
  cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
  prometheus_tools
  base_image
}

# Tests with these programs are left out where Go is missing.
go_program() { # NAME PACKAGE
  if command -v "$1" >/dev/null || ! command -v go >/dev/null; then return; fi
  GOBIN=/usr/local/bin go install "$2" || echo "There is no $1."
}

# prometheus and promtool, extracted from the distribution's package: its installation would start a service.
prometheus_tools() {
  if command -v promtool >/dev/null && command -v prometheus >/dev/null; then return; fi
  mkdir -p target/ci/prometheus
  apt-get -qq update
  (cd target/ci/prometheus && apt-get -qq -o APT::Sandbox::User=root download prometheus)
  dpkg-deb --extract target/ci/prometheus/prometheus_*.deb target/ci/prometheus
  rm target/ci/prometheus/prometheus_*.deb
}

# The images' base is public; a machine that cannot pull may bring a local stand-in of the same name.
base_image() {
  local image=gcr.io/distroless/cc-debian12:nonroot
  buildah inspect --type image "$image" >/dev/null 2>&1 && return
  if [ -x "$shared/k8s/base-image" ]; then "$shared/k8s/base-image"; else buildah pull "$image"; fi
}

step_lint() {
  cargo fmt --all --check
  (cd fuzz && cargo fmt --check)
  git grep -lzE '^#!.*\b(ba)?sh\b' | xargs -0 shellcheck --external-sources
  shellcheck --shell=bash .ci/*.sh
  [ -x target/ci/python/bin/ruff ] || {
    /usr/bin/python3 -m venv target/ci/python
    target/ci/python/bin/pip install --quiet ruff mypy
  }
  git ls-files -z '*.py' | xargs -0 target/ci/python/bin/ruff check
  (cd node/state-machine/examples/ledger && "$OLDPWD/target/ci/python/bin/mypy" --ignore-missing-imports -- *.py)
}

# With a folder of its own, because cargo locks the folder and tests call cargo meanwhile.
step_clippy() {
  cargo clippy --target-dir target/ci/check --release --workspace --all-targets -- -D warnings
}

# Tests alone would leave out programs whose packages have no tests of programs.
step_build() {
  cargo build --release --workspace --bins
  cargo test --release --workspace --no-run
}

step_demo() {
  cargo run --release -- demo --operations 3 --interval 1s
}

# Programs and data of earlier versions keep working.
step_released() {
  if [ -x "$shared/released/check" ]; then
    "$shared/released/check" target/release
  else
    echo "SKIPPED: there are no released programs beside this checkout"
  fi
}

# First the same seeds every time, so that a failure comes from the change; then new seeds, chosen by the commit.
step_simulation() {
  local first
  first=$((16#$(git rev-parse --short=7 HEAD)))
  cargo run --release --bin simulation -- --seeds 0..400 --for "${CI_SEED_SECONDS:-90}"
  cargo run --release --bin simulation -- --seeds "$first..$((first + 100000))" --for "${CI_SEED_SECONDS:-60}"
}

# The requirements of tests/kubernetes: the cluster that KUBECONFIG names, which has the images of RAFT_TEST_IMAGES, or a new
# cluster, with images of the programs in target/release. It is left running.
step_cluster() {
  if [ -n "${KUBECONFIG-}" ]; then return; fi
  if [ ! -x "$shared/k8s/up" ]; then
    echo "no cluster for tests/kubernetes: set KUBECONFIG and RAFT_TEST_IMAGES, as docs/development.md says" >&2
    return 1
  fi
  start_cluster
  # shellcheck disable=SC1091
  . "$shared/k8s/env"
  local programs name image
  programs=$(mktemp -d)
  for name in raft-replicator raftctl-archive raft-operator key-value; do
    strip -o "$programs/$name" "target/release/$name"
  done
  debian_image
  for name in raft-operator raft-node raft-replicator key-value ledger; do
    image=localhost/$name:ci
    build_image "$programs" "$name" "$image"
    buildah push --quiet "$image" "docker-archive:$programs/$name.tar:$image"
    "$shared/k8s/load" "$programs/$name.tar"
    RAFT_TEST_IMAGES+=${RAFT_TEST_IMAGES:+,}${name#raft-}=$image
  done
  # The same image under another name: pods change to it when a test changes their image.
  buildah push --quiet localhost/raft-node:ci "docker-archive:$programs/next.tar:localhost/raft-node:ci-next"
  "$shared/k8s/load" "$programs/next.tar"
  RAFT_TEST_IMAGES+=,node-next=localhost/raft-node:ci-next
  released_images "$programs"
  rm -r "$programs"
  export RAFT_TEST_IMAGES RAFT_TEST_NODE_FAULT="$PWD/.ci/node-fault"
}

# Images of the first release, from which a test upgrades, where its programs are available.
released_images() { # PROGRAMS
  local released="$shared/released/5b0c534/bin" name image
  if [ ! -d "$released" ]; then return; fi
  # The Dockerfile takes the node from raftctl-archive. raftctl of that release contains the node as well.
  xz --decompress --stdout "$released/raftctl.xz" >"$1/raftctl-archive"
  xz --decompress --stdout "$released/raft-replicator.xz" >"$1/raft-replicator"
  for name in raft-node raft-replicator; do
    image=localhost/$name:ci-released
    build_image "$1" "$name" "$image"
    buildah push --quiet "$image" "docker-archive:$1/$name-released.tar:$image"
    "$shared/k8s/load" "$1/$name-released.tar"
    RAFT_TEST_IMAGES+=,${name#raft-}-released=$image
  done
}

# A machine that is busy with something else can be too slow for the limits of "up", which begins anew when called again.
start_cluster() {
  local try state
  # shellcheck disable=SC1091,SC2153
  state=$(. "$shared/k8s/env" && echo "$STATE")
  for try in 1 2 3; do
    if "$shared/k8s/up"; then return; fi
    echo "try $try of 3 to start a cluster failed; the last lines of its logs:" >&2
    uptime >&2
    tail --quiet --lines=3 "$state"/log/{kubelet,containerd}-*.log "$state"/log/apiserver.log 2>/dev/null | cut -c -300 >&2 || true
    "$shared/k8s/down"
  done
  return 1
}

build_image() { # PROGRAMS TARGET IMAGE
  buildah bud --quiet --isolation chroot --pull-never --build-context build="$1" -f deploy/Dockerfile \
    --build-arg DEBIAN_IMAGE=localhost/debian:ci --target "$2" -t "$3" . >/dev/null
}

# The base of the ledger's image: the public Debian image, or an image of the packages in this machine's mirror.
debian_image() {
  local image=localhost/debian:ci sources container
  buildah inspect --type image "$image" >/dev/null 2>&1 && return
  if buildah pull --quiet docker.io/library/debian:bookworm-slim >/dev/null 2>&1; then
    buildah tag docker.io/library/debian:bookworm-slim "$image"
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

step_generated() {
  deploy/generate --check
}

# Runs the command in README.md.
step_tests() {
  local command
  command=$(sed -n 's/^\(cargo test[^#]*[^# ]\).*/\1/p' README.md | head -n 1)
  echo "$command"
  $command
}

# Bugs planted on purpose, each of which the simulator has to find. The feature compiles these crates again in any case, and some bugs
# need hundreds of seeds: optimized, the test takes a third of the time.
step_planted() {
  local crate optimized=()
  for crate in raft-node raftlog-raft raftlog-replicator raftlog-storage simulation; do
    optimized+=(--config "profile.release.package.$crate.opt-level=3")
  done
  cargo clippy --target-dir target/ci/check --release -p simulation --all-targets --features planted-bugs -- -D warnings
  cargo test --release "${optimized[@]}" -p simulation --features planted-bugs --test planted -- --nocapture
}

step_fuzzers() {
  fuzz/run check
  fuzz/run build
}

step_fuzz() {
  step_fuzzers
  fuzz/run 20
}

# The fully optimized programs of images, each of which may add 30 MB to its base.
step_dist() {
  local program size
  # shellcheck disable=SC2154
  CARGO_PROFILE_DIST_STRIP=symbols cargo build --profile dist "${dist[@]/#/--package=}"
  for program in "${dist[@]}"; do
    size=$(stat --format %s "target/dist/$program")
    echo "image with $program: $((size / 1000000)) MB besides its base"
    ((size <= 30000000)) || { echo "$program may have 30 MB: see what it links" >&2; return 1; }
  done
}

# The packages run without the source. Optimized programs would not change that.
step_packages() {
  CARGO_TARGET_DIR=$PWD/target deploy/package-test target/release
}

step_docs() {
  RUSTDOCFLAGS=-Dwarnings cargo doc --target-dir target/ci/check --release --workspace --no-deps
}
