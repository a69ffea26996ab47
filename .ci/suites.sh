# The suites that follow the steps of every run, if .ci/select.sh selects them. Sourced by .ci/run.

# A row has a suite; the minutes that it takes at most on two cores with nothing compiled for it; the packages that it tests, together with
# all crates that they are built from; and its own paths.
members=raft-operator,raft-node,raft-replicator
on_kubernetes='operator/|charts/|deploy/(Dockerfile|samples/|[^/]*\.yaml)|tests/(kubernetes|support)/|\.ci/(cluster|node-fault)'
# shellcheck disable=SC2034
suites=(
  "kubernetes_operator 21 $members $on_kubernetes"
  "kubernetes_storage  16 $members,raftlog-archive $on_kubernetes|docs/operating/(backup|recovery)\.md|cli/ctl/src/commands/(archive|snapshot)/"
  "kubernetes_security 15 $members $on_kubernetes"
  "kubernetes_others   25 raft-operator,raftctl,key-value $on_kubernetes|sdk/(python|examples/ledger)/"
  'platform             5 - (charts|deploy|tests/platform)/'
  'macos                6 raftctl sdk/rust/'
  'guides               4 state-machine docs/guides/(rust|python)\.md|sdk/python/|tests/documentation/tests/manual/.*_guide'
  'watermill            2 - sdk/go/|node/consumers/'
  'benchmark            6 benchmark tests/benchmark/|tests/processes/tests/memory/'
  'planted             20 simulation tests/simulation/'
  'fuzz                18 raft-node,raft-replicator,raftlog-archive tests/fuzz/'
  'docs                 4 raftctl,raft-operator,state-machine sdk/rust/'
  'instructions        12 raft-node node/server/benches/'
  'optimized           32 raftctl,raft-operator,key-value tests/(processes/src|released)/'
  'throughput          45 raft-node,raft-replicator tests/(benchmark/src|released)/'
  'packages            35 - Cargo\.|deploy/package|cli/raftctl/'
  'release             75 - Cargo\.|charts/|deploy/|tests/release/'
)

minutes_of() { # SUITE
  printf '%s\n' "${suites[@]}" | awk -v suite="$1" '$1 == suite { print $2 }'
}

operator_tests=(operators:: life:: failover::)
storage_tests=(majority:: backups:: copies:: archives:: rewinds:: storage:: deletion::)
security_tests=(security:: rotation:: upgrades:: rollbacks::)

step_kubernetes_operator() { kubernetes_tests "${operator_tests[@]}"; }
step_kubernetes_storage() { kubernetes_tests "${storage_tests[@]}"; }
step_kubernetes_security() { kubernetes_tests "${security_tests[@]}"; }

# All the rest, so that a new module is never left out.
step_kubernetes_others() {
  local covered=(first_steps:: "${operator_tests[@]}" "${storage_tests[@]}" "${security_tests[@]}")
  kubernetes_tests "${covered[@]/#/--skip=}"
}

step_platform() {
  helm_binary
  tests/platform/check
}

# Types only: without Apple's SDK, nothing can be linked, and the C files of ring are left out.
step_macos() {
  local target=aarch64-apple-darwin toolchain=$PWD/target/ci/macos
  if ! command -v micromamba >/dev/null; then
    rustup target add $target
  elif [ ! -d "$toolchain" ]; then
    micromamba create --yes --quiet --no-deps --prefix "$toolchain" --channel conda-forge {rust,rust-std-{x86_64-unknown-linux-gnu,$target}}=1.96.0
  fi
  PATH=$toolchain/bin:$PATH CARGO_PROFILE_DEV_BUILD_OVERRIDE_DEBUG=false CC_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true \
    cargo check --locked --target $target --target-dir target/macos --package raftctl
}

# The guides' own build commands, which download and compile dependencies. The step tests uses those of the checkout instead.
step_guides() {
  RAFT_TEST_REAL_BUILD=1 run_tests cargo test -p documentation --test manual -- rust_guide:: python_guide::
}

# Watermill's suite for Pub/Subs, against a real cluster.
step_watermill() {
  CGO_ENABLED=0 RAFT_TEST_PROGRAMS=$PWD/target/debug go test -C sdk/go/watermill -count=1 -vet=off -timeout=5m .
}

# The benchmark and the tests with large data are outside the default build.
step_benchmark() {
  benchmark_peers
  cargo clippy --locked --target-dir target/clippy -p benchmark --features harness --all-targets -- -D warnings
  cargo clippy --locked --target-dir target/clippy -p processes --test memory -- -D warnings
  run_tests cargo test -p benchmark --features harness
}

# Bugs planted on purpose, each of which the simulator has to find.
step_planted() {
  cargo clippy --locked --target-dir target/clippy -p simulation --features planted-bugs --all-targets -- -D warnings
  run_tests cargo test --profile simulation -p simulation --features planted-bugs --test planted -- --nocapture
}

step_fuzz() {
  run_tests tests/fuzz/run test
  tests/fuzz/run 20
}

step_docs() {
  RUSTDOCFLAGS=-Dwarnings cargo doc --workspace --no-deps
}

step_instructions() {
  cargo bench --profile dist -p raft-node --bench instructions
}

# Builds the binaries of images and packages as deploy/Dockerfile does.
shipped=(raftctl raft-node raft-replicator raft-operator key-value)
build_shipped() {
  CARGO_PROFILE_DIST_STRIP=symbols cargo build --locked --profile dist "${shipped[@]/#/--package=}"
}

# The binaries that users get pass the tests of real processes.
step_optimized() {
  local directory=target/ci/optimized name
  build_shipped
  rm -rf "$directory"
  mkdir -p "$directory"
  for name in "${shipped[@]}"; do
    echo "$name: $(($(stat --format %s "target/dist/$name") / 1000000)) MB"
    cp "target/dist/$name" "$directory"
  done
  # These are in no image.
  cp target/debug/{raft-node-later,raftctl-archive,seats} "$directory"
  # shellcheck disable=SC2154
  tests/released/check "$directory" "$releases"
  RAFT_TEST_PROGRAMS=$directory run_tests cargo test -p processes --tests
}

# The shipped binaries commit about as fast as those of the last release, in turns with them. The limit leaves room for the noise of a
# shared host; the instruction counts find smaller regressions.
step_throughput() {
  local release=18241df4 baseline=$PWD/target/ci/baseline optimized=$releases name
  # Those next to the checkout are optimized, unlike those that the step released_binaries makes.
  if [ ! -x "$optimized/check" ]; then
    optimized=target/released-dist
    tests/released/build $optimized $release
  fi
  mkdir -p "$baseline"
  for name in raft-node raft-replicator; do xz --decompress --stdout "$optimized/$release/bin/$name.xz" >"$baseline/$name"; done
  chmod +x "$baseline"/*
  build_shipped
  cargo run --profile dist -p benchmark --features harness -- \
    speed --cases sdk --rounds 5 --duration 3s --programs target/dist --baseline "$baseline" --min-ratio 0.8
}

# The packages, and the binaries of cargo install, run without the source.
step_packages() {
  build_shipped
  CARGO_TARGET_DIR=$PWD/target deploy/package-test target/dist
}

# A release is pushed to a registry on loopback and installed from there. Its images upgrade a cluster of the previous release.
step_release() {
  local prefix version name pushed=''
  tests/release/make
  tests/release/serve --nodes tests/release/install
  read -r prefix version <target/publish/name
  for name in operator node replicator; do pushed+=$name=$prefix/raft-$name:$version,; done
  # The first image of a name counts.
  RAFT_TEST_IMAGES=$pushed$RAFT_TEST_IMAGES run_tests tests/release/serve --nodes \
    cargo test -p kubernetes-tests --test main -- --nocapture upgrades::the_previous_release
}
