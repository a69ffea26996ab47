# Selects the parts of suites that a change can affect, and orders them by their distance from it. Sourced by .ci/run.

# The commit before the change: CI_BASE, or else the last commit that is half a day older than HEAD, because many commits arrive together.
base_commit() {
  echo "${CI_BASE:-$(git rev-list -1 --before="$(($(git log -1 --format=%ct) - 43200))" HEAD)}"
}

changed_files() { # BASE
  # By default, git quotes names that are not ASCII, and no path would match them.
  local git=(git -c core.quotePath=false)
  # The first push of a branch, and a forced push, have a base that the checkout lacks.
  if git cat-file -e "$1^{commit}" 2>/dev/null; then "${git[@]}" diff --name-only --no-renames "$1" --; else "${git[@]}" ls-files; fi
}

# Prints the paths that are nearer to a part than to the rest of its suite, as a regular expression.
paths_of_part() { # PART PATHS_IN_ITS_ROW
  local modules=${1#*:}
  if [[ $1 == kubernetes_* ]]; then echo "tests/kubernetes/tests/main/(${modules//,/|})\.rs${2:+|$2}"; else echo "$2"; fi
}

# Prints the parts that the files on stdin select, the nearest first. The distance is
#
#   0       if the part's own paths have changed
#   1       if those of its suite have
#   2 + N   if a crate has changed that is N dependencies away from a package of its suite
#   99      if only the definitions of the suites or their tools have changed
#
# The seed shuffles parts at the same distance, so that none is always too late to fit.
parts_for() { # SEED
  local files distances row suite part paths distance
  local -A packages_of paths_of
  files=$(cat)
  # The tests and pages of a crate are not part of its binaries.
  distances=$({ grep -vE '.+/(tests|benches)/|/tests\.rs$|\.md$' <<<"$files" || true; } | python3 .ci/crates.py) || exit
  # shellcheck disable=SC2154
  for row in "${suites[@]}"; do
    read -r suite _ <<<"$row"
    read -r _ "packages_of[$suite]" "paths_of[$suite]" <<<"$row"
  done
  # shellcheck disable=SC2154
  for row in "${parts[@]}"; do
    read -r part _ paths <<<"$row"
    suite=${part%%:*}
    paths=$(paths_of_part "$part" "$paths")
    distance=$(distance_of_packages "${packages_of[$suite]}" "$distances") || exit
    if [[ $paths ]] && grep -qE "^($paths)" <<<"$files"; then
      distance=0
    elif grep -qE "^(${paths_of[$suite]})" <<<"$files"; then
      distance=1
    elif [[ $distance ]]; then
      distance=$((2 + distance))
    elif grep -qE '^\.ci/(suites|tools)\.sh' <<<"$files"; then
      distance=99
    else
      continue
    fi
    echo "$distance $(md5sum <<<"$1 $part" | cut -c -32) $part"
  done | sort --key=1,1n --key=2 | cut -d ' ' -f 3
}

# Prints the shortest distance of these packages from a changed crate, or nothing.
distance_of_packages() { # PACKAGE,... OUTPUT_OF_CRATES_PY
  local package
  for package in ${1//,/ }; do
    if [[ $package == - ]]; then continue; fi
    grep "^$package " <<<"$2" || fail "the workspace has no package $package: correct .ci/suites.sh" || exit
  done | awk '$2 != "-" { print $2 }' | sort --numeric-sort | sed -n 1p
}

# The base is the seed, so a change that is corrected after a failure meets the same parts again.
selected_parts() {
  local base
  base=$(base_commit)
  changed_files "$base" | parts_for "$base"
}

# Tests the selection. A row has a changed file, the part that has to come first, another that it has to select, and one that it must not
# select. They are regular expressions, and - is no condition.
step_selection() {
  local file first wanted unwanted selected module
  while read -r file first wanted unwanted; do
    [ -e "$file" ] || fail "step_selection names $file, which is gone: name another file"
    selected=$(parts_for seed <<<"$file")
    [[ $first == - ]] || grep -qxE "$first" <<<"${selected%%$'\n'*}" || fail "$file does not select $first first: see .ci/suites.sh"
    [[ $wanted == - ]] || grep -qxE "$wanted" <<<"$selected" || fail "$file does not select $wanted: see .ci/suites.sh"
    ! grep -qxE "$unwanted" <<<"$selected" || fail "$file selects ${selected//$'\n'/ }, but should not select $unwanted: see .ci/suites.sh"
  done <<'END'
node/raft/src/lib.rs                    -                             kubernetes_operator:life      platform
node/core/src/lib.rs                    -                             kubernetes_storage:storage.*  release
node/server/src/lib.rs                  -                             kubernetes_security:upgrades  packages
common/time/src/lib.rs                  -                             planted:2of2                  platform
common/tls/src/lib.rs                   kubernetes_security:secur.*   kubernetes_others:rest        release
operator/src/lease.rs                   kubernetes_operator:operators kubernetes_others:rest        fuzz
tests/kubernetes/tests/main/copies.rs   -                             kubernetes_storage:copies.*   kubernetes_operator.*
tests/support/src/harness.rs            -                             kubernetes_operator:life      fuzz
tests/simulation/src/lib.rs             planted:.*                    -                             kubernetes.*
sdk/python/pyproject.toml               -                             guides                        macos
sdk/go/worker.go                        watermill                     -                             macos
Cargo.lock                              packages|release              instructions                  platform
node/server/tests/single_node.rs        -                             -                             .+
docs/reference/glossary.md              -                             -                             .+
END
  for module in $(kubernetes_modules); do
    [ -e "tests/kubernetes/tests/main/$module.rs" ] || fail "a part in .ci/suites.sh names the module $module, which is gone: remove it"
  done
}
