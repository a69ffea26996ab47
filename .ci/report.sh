# Runs and reports steps. Sourced by .ci/run.

logs=target/ci
environment=$logs/environment
rows=()
notes=()
test_logs=()

# CPU seconds that the whole host has spent: containers are no children of this script.
cpu_seconds() {
  local user nice system _
  read -r _ user nice system _ </proc/stat
  echo $(((user + nice + system) / $(getconf CLK_TCK)))
}
cpu_seconds_at_start=$(cpu_seconds)

is_step() { declare -F "step_$1" >/dev/null; }

run_step() { # NAME
  local name=$1 began=$SECONDS cpu log status
  cpu=$(cpu_seconds)
  log=$logs/$name.log
  test_logs+=("$log")
  mkdir -p "$logs"
  printf '\n=== %s\n' "$name"
  # In a separate shell, so that set -e applies inside; its exported variables are returned in a file.
  set +e
  (
    set -e
    "step_$name"
    export -p | sed 's/^declare -x/declare -gx/' >"$environment"
  ) 2>&1 | tee "$log"
  status=${PIPESTATUS[0]}
  set -e
  rows+=("$(printf '%-20s %5d s %6d CPU-s' "$name" $((SECONDS - began)) $(($(cpu_seconds) - cpu)))")
  echo "=== ${rows[-1]}, $SECONDS s since the start"
  if ((status != 0)); then
    explain "$name" "$log" "$status" >&2
    exit 1
  fi
  # shellcheck disable=SC1090
  . "$environment"
}

# At the end of the output: which test failed, why, and how to repeat it.
explain() { # STEP LOG STATUS
  printf '\n=== step %s failed (exit %d) after %d s\n' "$1" "$3" "$SECONDS"
  # The failures that cargo test lists, with the message of each panic.
  sed -n '/^---- .* stdout ----$/,/^note: run with/p; /^thread .* panicked at/,+3p' "$2" | tail -n 60
  grep -E '^(error(\[|:)|test .* FAILED$|\[?FAIL)' "$2" | sort -u | tail -n 30 || true
  # shellcheck disable=SC2016
  grep -hoE 'to rerun pass `[^`]*`' "$2" | sed 's/to rerun pass `\(.*\)`/repeat: cargo test \1/' | sort -u || true
  echo "repeat the step: .ci/run $1    (its output is in $2)"
  df -h . /tmp | sed 's/^/    /'
  free -m | sed 's/^/    /'
}

summary() {
  local passed ignored line
  printf '\n=== passed in %d s, %d CPU-s\n' "$SECONDS" $(($(cpu_seconds) - cpu_seconds_at_start))
  for line in "${rows[@]}" "${notes[@]}"; do echo "    $line"; done
  # A test that one step ignores may pass in another.
  passed=$(sed -n 's/^test \([^ ]*\) *\.\.\. ok$/\1/p' "${test_logs[@]}" | sort -u)
  ignored=$(sed -n 's/^test \([^ ]*\) *\.\.\. ignored/\1/p' "${test_logs[@]}" | sort -u | awk -F '[ ,]' \
    'NR == FNR { passed[$1]; next } !($1 in passed)' <(echo "$passed") -)
  while read -r line; do
    if [[ $line ]]; then echo "    SKIPPED $line"; fi
  done <<<"$ignored"
}
