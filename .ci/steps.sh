# The steps of every run, one function each. Sourced by .ci/run.
# shellcheck disable=SC2154

shared=../shared

# Even if a contributor has turned it on: everything is compiled once, and the counts of instructions depend on it.
export CARGO_INCREMENTAL=0
export RUST_BACKTRACE=0
export RAFT_TEST_REQUIRE_ALL=1
# The binaries of the last release, as COMMIT/bin/NAME.xz.
releases=$PWD/$shared/released
if [ ! -d "$releases" ]; then releases=$cache/released; fi
export RAFT_TEST_RELEASED=$releases
# shellcheck disable=SC2034
last_release=$(<tests/released/last)

fail() { # MESSAGE
  echo ".ci/run: $1" >&2
  return 1
}

# Runs a command of cargo test, and fails unless a test has passed: cargo succeeds if a filter matches nothing.
run_tests() { # COMMAND...
  local output
  output=$(mktemp)
  echo "$*"
  "$@" 2>&1 | tee "$output"
  grep --quiet '^test result: ok\. [1-9]' "$output" || fail "no test ran: correct the filter of $*"
  rm "$output"
}

# Prints the first line of README.md that begins with these words.
readme_command() { # WORDS
  grep --max-count=1 "^$1 " README.md || fail "README.md has no line that begins with '$1': restore it"
}

step_lint() {
  provide python_linters cargo_deny actionlint staticcheck ast_grep
  typescript_tools
  cargo fmt --all --check
  ast-grep scan --rule .ci/payload-matches.yaml
  if git grep -nE '^(<{7}|>{7}) '; then fail 'these lines are left from a merge: resolve the conflict'; fi
  tests/fuzz/run check
  cargo deny --locked check --hide-inclusion-graph --deny warnings licenses bans sources
  git grep -lzE '^#!.*\b(ba)?sh\b' | xargs -0 shellcheck --external-sources
  shellcheck --shell=bash .ci/*.sh
  actionlint
  tests/deploy/local
  git ls-files -z '*.py' deploy/olm/generate ':!sdk' | xargs -0 ruff check
  mypy --strict --cache-dir=/dev/null .ci/*.py
  sdk/python/lint
  sdk/go/lint
  npm run --silent --prefix sdk/typescript lint
}

# The tests of this directory.
step_ci_tests() {
  PYTHONPATH=.ci python3 -B -m unittest discover --start-directory .ci/tests
}

step_site() {
  provide mdbook mermaid
  docs/site/build.py --mermaid "$tools/mermaid/package" ${CI_SOURCE_URL:+--source "$CI_SOURCE_URL"}
}

# It needs the internet, and can fail without a change, so only the nightly workflow asks for it.
step_advisories() {
  provide cargo_deny
  cargo deny --locked check advisories
}

# With a directory of its own, whose lock holds up no test.
step_clippy() {
  cargo clippy --locked --target-dir target/clippy --workspace --all-targets --keep-going -- -D warnings
}

step_demo() {
  local command
  command=$(readme_command 'cargo run')
  $command --operations 3 --interval 1s
}

# Prints the files of the libraries that a command of cargo compiles or uses again.
libraries() { # ARGUMENT...
  cargo "$@" --locked --message-format=json-render-diagnostics | grep --only-matching '[^/"]*\.rlib' | sort --unique
}

step_build() {
  local of_demo of_tests twice
  of_demo=$(libraries build --bin raftctl)
  of_tests=$(libraries test --workspace --no-run)
  twice=$(comm -23 <(echo "$of_demo") <(echo "$of_tests"))
  [ -z "$twice" ] || fail "the README's two commands do not share ${twice//$'\n'/ }: see tests/features/Cargo.toml"
  cargo build --locked --workspace --bins
}

step_released_binaries() {
  tests/released/build "$releases"
}

# The checks next to the checkout come first: they may know more releases than those in the repository.
step_released() {
  if [ -x "$releases/check" ]; then "$releases/check" target/debug; else tests/released/check target/debug "$releases"; fi
}

step_released_program() {
  if [ -x "$releases/check" ]; then "$releases/program/compile"; else tests/released/program/compile; fi
}

step_sdks_from_git() {
  tests/release/sdks
}

# Of the debug build, which every run has. The suite instructions counts those of the optimized build.
step_debug_instructions() {
  cargo test -p raft-node --bench instructions
}

# First the same seeds every time, so that a failure comes from the change; then as many new seeds, which depend on the commit.
step_simulation() {
  local count=${CI_SEEDS:-50} first
  first=$((16#$(git rev-parse --short=7 HEAD)))
  target/debug/simulation --seeds "0..$count"
  target/debug/simulation --seeds "$first..$((first + count))"
}

# As for a reader, who has no Kubernetes cluster: its tests are ignored here, and run in first_steps and the suites. The tests of a group
# run in the suite external.
step_tests() {
  local command
  command=$(readme_command 'cargo test')
  # shellcheck disable=SC2086
  RAFT_TEST_KUBERNETES=no RAFT_TEST_GROUP=none run_tests .ci/side-by-side $command
}

step_first_steps() {
  on_kubernetes first_steps::
}
