# The suites that follow the steps of every run, if .ci/select.sh selects them. Sourced by .ci/run.

# A row has a suite; the packages that it tests, together with all crates that they are built from; and its own paths.
members=raft-operator,raft-node,raft-replicator
on_kubernetes='charts/|deploy/(Dockerfile|samples/|[^/]*\.yaml)|tests/kubernetes/(src/|Cargo\.toml|tests/main/main\.rs)|tests/support/|\.ci/(cluster|node-fault)'
# shellcheck disable=SC2034
suites=(
  "kubernetes_operator $members $on_kubernetes"
  "kubernetes_storage  $members,raftlog-archive $on_kubernetes"
  "kubernetes_security $members $on_kubernetes"
  "kubernetes_others   raft-operator,raftctl,key-value $on_kubernetes"
  'platform            - (charts|deploy|tests/platform)/'
  'docker              - \.dockerignore|deploy/(Dockerfile|compose|links/|volume/)|docs/(operating/hosts|reference/dev)\.md|tests/deploy/docker'
  'macos               raftctl sdk/rust/'
  'guides              state-machine docs/guides/(rust|python)\.md|sdk/python/|tests/documentation/tests/manual/.*_guide'
  'watermill           - sdk/go/|node/consumers/'
  'benchmark           benchmark tests/benchmark/|tests/processes/tests/memory/'
  'soak                raft-node,raft-replicator tests/processes/tests/(nemesis/|main/(ledger|archive_in_s3/restores|outage|failover|soak))'
  'minimal             - README\.md|Cargo\.toml|tests/(minimal|support/)'
  'planted             simulation tests/simulation/|common/planted/'
  'fuzz                raft-node,raft-replicator,raftlog-archive tests/fuzz/'
  'docs                raftctl,raft-operator,state-machine sdk/rust/'
  'instructions        raft-node node/server/benches/'
  'optimized           raftctl,raft-operator,key-value tests/(processes/src|released)/'
  'throughput          raft-node,raft-replicator tests/(benchmark/src|released)/'
  'packages            - Cargo\.|deploy/(package|debian/)|cli/raftctl/'
  'release             - Cargo\.|charts/|deploy/|tests/release/'
)

# The parts of the suites, as SUITE or SUITE:PART, which the function step_SUITE runs. A row has a part; the minutes that it takes on two
# cores after the steps that it needs; and any paths that are nearer to it than to the other parts.
#
# A part on Kubernetes is named after its modules in tests/kubernetes/tests/main, and these files are among its paths.
# shellcheck disable=SC2034
parts=(
  'kubernetes_operator:operators                       7 operator/src/(controller/|lease|run)'
  'kubernetes_operator:life                            8 operator/src/(controller/plan|resources)/'
  'kubernetes_operator:failover                        8 node/raft/src/raft/(election|transfer)'
  'kubernetes_storage:majority,backups,archives        7 docs/operating/(backup|recovery)\.md|cli/raftctl/src/commands/(archive|snapshot)/'
  'kubernetes_storage:copies,rewinds                   6 docs/operating/copies\.md'
  'kubernetes_storage:chunks                           8 deploy/recover|node/(chunk|history/src/log)/|cli/archive/src/restore/'
  'kubernetes_storage:erasure                          6 (node|cli)/.*/eras(e|ure)|deploy/samples/erasure\.yaml'
  'kubernetes_storage:storage,deletion                 9 node/storage/src/'
  'kubernetes_security:security,rotation               8 common/(access|tls)/src/'
  'kubernetes_security:upgrades                        8 tests/released/'
  'kubernetes_security:rollbacks                       4 operator/(src/crd/|crd\.yaml)'
  'kubernetes_others:executors,state_machines          8 sdk/(python|examples/ledger)/|node/executors/src/'
  'kubernetes_others:consumers,applications           12 operator/src/controller/consumer/|cli/push/src/'
  'kubernetes_others:rest                              8 tests/kubernetes/tests/main/'
  'platform                                            5'
  'docker                                              4'
  'macos                                               6'
  'guides                                              4'
  'watermill                                           2'
  'benchmark                                           6'
  'soak                                                7'
  'minimal                                            35'
  'planted:1of2                                        8'
  'planted:2of2                                        8'
  'fuzz                                                6'
  'docs                                                5'
  'instructions                                       12'
  'optimized:released                                  3'
  'optimized:processes                                20'
  'throughput                                          8'
  'packages                                           40'
  'release                                            75'
)

# Steps that only parts need, and their minutes. A run spends them once, before the first such part.
# shellcheck disable=SC2034
declare -A minutes_of_step=([more_images]=4 [simulator]=8 [fuzz_targets]=12 [shipped]=45 [release_tools]=3)

# Prints the parts of a suite, or the part of this name.
parts_of() { # NAME
  printf '%s\n' "${parts[@]%% *}" | awk -F : -v name="$1" '$1 == name || $0 == name'
}

# Prints the modules that parts on Kubernetes are named after.
kubernetes_modules() {
  printf '%s\n' "${parts[@]%% *}" | sed -n 's/^kubernetes_[a-z]*://p' | grep -vx rest | tr , '\n'
}

# Runs the tests of these modules. The part `rest` has all that no other part has, so that a new module is never left out.
kubernetes_part() { # MODULE,...
  local modules filters
  if [[ $1 == rest ]]; then
    mapfile -t modules < <(kubernetes_modules)
    filters=(--skip=first_steps "${modules[@]/#/--skip=}")
  else
    IFS=, read -ra filters <<<"$1"
  fi
  kubernetes_tests "${filters[@]/%/::}"
}

step_kubernetes_operator() { kubernetes_part "$1"; }
step_kubernetes_storage() { kubernetes_part "$1"; }
step_kubernetes_security() { kubernetes_part "$1"; }
step_kubernetes_others() { kubernetes_part "$1"; }

step_platform() {
  helm_binary
  tests/platform/check
}

# Debian's client comes first on PATH, because a newer one may refuse its engine.
step_docker() {
  local programs engine=$PWD/target/ci/docker.io/usr
  docker_tools
  programs=$(stripped raftctl raft-replicator raft-operator key-value)
  PATH=$engine/sbin:$engine/bin:$PATH tests/deploy/docker "$programs"
  rm -r "$programs"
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
  # The host may have other versions of the peers.
  PATH=$PWD/target/ci/tools/bin:$PATH run_tests cargo test -p benchmark --features harness
}

# The soak tests in full. The step tests runs them briefly.
step_soak() {
  RAFT_TEST_NEMESIS_SECONDS=45 run_tests cargo test -p processes --test nemesis
  RAFT_TEST_LEDGER_SECONDS=45 RAFT_TEST_RESTORES=8 RAFT_TEST_SOAK=1 \
    run_tests cargo test -p processes --test main -- ledger:: archive_in_s3::restores:: outage:: failover::
}

# The README's two commands, with only what the README names.
step_minimal() {
  run_tests tests/minimal/run
}

planted_test=(cargo test --profile simulation -p simulation --features planted-bugs --test planted)

step_simulator() {
  "${planted_test[@]}" --no-run
}

# Bugs planted on purpose, each of which the simulator has to find.
step_planted() { # SHARE
  cargo clippy --locked --target-dir target/clippy -p simulation --features planted-bugs --all-targets -- -D warnings
  RAFT_TEST_SHARE=$1 run_tests "${planted_test[@]}" -- --nocapture
}

step_fuzz_targets() {
  tests/fuzz/run build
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
step_shipped() {
  CARGO_PROFILE_DIST_STRIP=symbols cargo build --locked --profile dist "${shipped[@]/#/--package=}"
}

# The binaries that users get pass the tests of real processes.
step_optimized() { # PART
  local directory=target/ci/optimized name
  rm -rf "$directory"
  mkdir -p "$directory"
  for name in "${shipped[@]}"; do
    echo "$name: $(($(stat --format %s "target/dist/$name") / 1000000)) MB"
    cp "target/dist/$name" "$directory"
  done
  # These are in no image.
  cp target/debug/{raft-node-later,raftctl-archive,seats} "$directory"
  if [[ $1 == released ]]; then
    # shellcheck disable=SC2154
    tests/released/check "$directory" "$releases"
  else
    RAFT_TEST_PROGRAMS=$directory run_tests cargo test -p processes --tests
  fi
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
  # With the profile of the step shipped, whose libraries are compiled already.
  CARGO_PROFILE_DIST_STRIP=symbols cargo run --profile dist -p benchmark --features harness -- \
    speed --cases sdk --executor none --rounds 5 --duration 3s --programs target/dist --baseline "$baseline" --min-ratio 0.8
}

# The packages, and the binaries of cargo install, run without the source.
step_packages() {
  systemd_tools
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
