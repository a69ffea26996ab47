# The suites that follow the steps of every run, and their order. Sourced by .ci/run.

# A row has a suite, the minutes that it takes at most on two cores with nothing compiled for it, and the paths that it tests.
cluster_paths='operator/|charts/|deploy/|proto/|tests/kubernetes/'
suites=(
  "kubernetes_operator 21 ^($cluster_paths)"
  "kubernetes_storage  16 ^($cluster_paths|docs/operating/(backup|recovery)\.md|cli/archive/|node/storage/)"
  "kubernetes_security 15 ^($cluster_paths|common/(net|tls|access)/)"
  "kubernetes_others   13 ^($cluster_paths|cli/(ctl|raftctl)/|node/replicator/|sdk/)"
  'platform             5 ^(charts|deploy|tests/platform)/'
  'macos                5 ^(Cargo\.|(cli|common|node|proto|sdk/rust)/)'
  'dragonboat           3 ^tests/benchmark/(go|dragonboat)/'
  'planted             12 ^(node|tests/simulation)/'
  'fuzz                18 ^(cli/archive|node|proto|tests/fuzz)/'
  'docs                 4 ^(cli|common|node|operator|proto|sdk)/'
  'instructions        12 ^(Cargo\.|proto/|node/(raft|storage|core|server)/)'
  'optimized           32 ^(Cargo\.|(cli|common|node|operator|proto|sdk|tests/processes)/)'
  'packages            35 ^(Cargo\.|deploy/package|cli/(ctl|raftctl)/)'
  'release             75 ^(Cargo\.|charts/|deploy/|tests/release/)'
)

# The files that differ from CI_BASE. By default these are the files of the last half day's commits, because many commits arrive together.
changed_files() {
  local base=${CI_BASE:-$(git rev-list -1 --before="$(($(git log -1 --format=%ct) - 43200))" HEAD)}
  # The first push of a branch, and a forced push, have a base that the checkout lacks.
  if git cat-file -e "$base^{commit}" 2>/dev/null; then git diff --name-only "$base" --; else git ls-files; fi
}

suites_in_order() {
  local files row name paths unchanged=()
  files=$(changed_files) || return
  for row in "${suites[@]}"; do
    read -r name _ paths <<<"$row"
    if grep -qE "$paths" <<<"$files"; then echo "$name"; else unchanged+=("$name"); fi
  done
  for name in "${unchanged[@]}"; do echo "$name"; done
}

minutes_of() { # SUITE
  printf '%s\n' "${suites[@]}" | awk -v suite="$1" '$1 == suite { print $2 }'
}

operator_tests=(operators:: life:: failover::)
storage_tests=(majority:: backups:: archives:: storage:: deletion::)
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

# Its dependencies would add minutes to the step lint.
step_dragonboat() {
  sdk/go/lint tests/benchmark/dragonboat
}

# Bugs planted on purpose, each of which the simulator has to find.
step_planted() {
  cargo clippy -p simulation --features planted-bugs --all-targets -- -D warnings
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
