# The steps of .ci/run, one function each. All that run programs use the same compiled programs, in target/release.
#
# A step NAME may have a step prepare_NAME, which does not depend on timing, and which a whole run does in the background.

shared=../shared

# Everything is compiled once, so incremental compilation would only take disk space.
export CARGO_INCREMENTAL=0
# For all steps, because cargo compiles the workspace again when this changes.
export RUSTC_WORKSPACE_WRAPPER=$PWD/.ci/clippy
export RUST_BACKTRACE=0
export RAFT_TEST_REQUIRE_ALL=1

step_lint() {
  cargo fmt --all --check
  fuzz/run check
  git grep -lzE '^#!.*\b(ba)?sh\b' | xargs -0 shellcheck --external-sources
  shellcheck --shell=bash .ci/*.sh
  [ -x target/ci/python/bin/ruff ] || {
    /usr/bin/python3 -m venv target/ci/python
    target/ci/python/bin/pip install --quiet ruff mypy
  }
  git ls-files -z '*.py' | xargs -0 target/ci/python/bin/ruff check
  (cd node/state-machine/examples/ledger && "$OLDPWD/target/ci/python/bin/mypy" --ignore-missing-imports -- *.py)
}

# Compiles and lints programs, tests and benches.
step_build() {
  cargo build --release --workspace --all-targets --keep-going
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

# First the same seeds every time, so that a failure comes from the change; then new seeds, chosen by the commit. Without cargo,
# whose lock would hold up the tests.
step_simulation() {
  local count=${CI_SEEDS:-400} first
  first=$((16#$(git rev-parse --short=7 HEAD)))
  target/release/simulation --seeds "0..$count"
  target/release/simulation --seeds "$first..$((first + count))"
}

step_generated() {
  deploy/generate --check
}

# Runs the command in README.md. Of the tests on Kubernetes, it runs the first steps and leaves the others to the step "kubernetes".
step_tests() {
  local command
  command=$(sed -n 's/^\(cargo test[^#]*[^# ]\).*/\1/p' README.md | head -n 1)
  echo "$command"
  RAFT_TEST_KUBERNETES_TURN=none $command
}

step_prepare_kubernetes() {
  build_more_images
  compile_versitygw
}

step_kubernetes() {
  load_more_images
  install_go_programs
  cargo test --release -p kubernetes-tests --test main
}

step_prepare_go_peers() {
  compile_grpcurl
  compile_versitygw
}

# The tests with an S3 server and a gRPC client that are written in Go.
step_go_peers() {
  install_go_programs
  env --unset=RAFT_TEST_TURN cargo test --release -p processes --test main -- archive_in_s3 grpcurl
}

# Bugs planted on purpose, each of which the simulator has to find. The feature compiles these crates again in any case, and some bugs
# need hundreds of seeds: optimized, the test takes a third of the time.
step_planted() {
  local crate optimized=()
  for crate in raft-node raftlog-raft raft-replicator raftlog-storage simulation; do
    optimized+=(--config "profile.release.package.$crate.opt-level=3")
  done
  cargo test --release "${optimized[@]}" -p simulation --features planted-bugs --test planted -- --nocapture
}

step_prepare_fuzz() {
  fuzz/run build
}

step_fuzz() {
  fuzz/run test
  fuzz/run 20
}

# The fully optimized programs of images, each of which may add 30 MB to its base.
step_dist() {
  local programs program size
  # shellcheck disable=SC2154
  read -ra programs <<<"${CI_DIST:-${dist_programs[*]}}"
  RUSTC_WORKSPACE_WRAPPER='' CARGO_PROFILE_DIST_STRIP=symbols cargo build --profile dist "${programs[@]/#/--package=}"
  for program in "${programs[@]}"; do
    size=$(stat --format %s "target/dist/$program")
    echo "image with $program: $((size / 1000000)) MB besides its base"
    ((size <= 30000000)) || { echo "$program may have 30 MB: see what it links" >&2; return 1; }
  done
}

# The packages run without the source. Optimized programs would not change that.
step_packages() {
  CARGO_TARGET_DIR=$PWD/target deploy/package-test target/release
}

# With a folder of its own, because cargo locks the folder and tests call cargo meanwhile.
step_docs() {
  RUSTC_WORKSPACE_WRAPPER='' RUSTDOCFLAGS=-Dwarnings cargo doc --target-dir target/ci/docs --release --workspace --no-deps
}
