# Runs and reports steps, also in the background. Sourced by .ci/run.

logs=target/ci
# Files of this run, through which steps in other processes report: `rows` has a line for each step that has passed, and `skipped` for
# each part that was left out.
scratch=$(mktemp -d)
touch "$scratch"/{rows,skipped}
trap 'rm -rf "$scratch"' EXIT
notes=()
# The process groups that run steps in the background, by their scheduling policy, and the one that runs with a timeout.
declare -A background=()
timed_group=

# CPU seconds that the whole host has spent: containers are no children of this script.
cpu_seconds() {
  local user nice system _
  read -r _ user nice system _ </proc/stat
  echo $(((user + nice + system) / $(getconf CLK_TCK)))
}
cpu_seconds_at_start=$(cpu_seconds)

is_step() { declare -F "step_$1" >/dev/null; }
has_passed() { grep --quiet "^$1 " "$scratch/rows"; }
has_failure() { grep --quiet --no-messages -E '^(test .* FAILED$|(--- )?FAIL)' "$logs/$1.log"; }

report_skipped() { # PART REASON
  echo "SKIPPED, as $2: .ci/run $1" >>"$scratch/skipped"
}

# The part SUITE:PART is the step SUITE with the argument PART.
run_step() { # NAME
  local name=$1 began=$SECONDS log=$logs/$1.log TIMEFORMAT='%0U %0S' status user system row
  printf '\n=== %s\n' "$name"
  # In a separate shell, so that set -e applies inside.
  set +e
  {
    time (
      set -eE
      # A process that the step leaves behind can keep tee from ending. The values are expanded now, because the trap runs in the function
      # that failed, which may have its own variables.
      # shellcheck disable=SC2064
      trap "if ((BASHPID == $BASHPID)); then echo FAIL: ${name@Q}; fi" ERR
      "step_${name%%:*}" "${name#*:}"
    ) 2>&1 | tee "$log"
    status=${PIPESTATUS[0]}
  } 2>"$scratch/$name.time"
  set -e
  read -r user system <"$scratch/$name.time"
  row=$(printf '%-45s %5d s %6d CPU-s, from %4d s to %4d s' "$name" $((SECONDS - began)) $((user + system)) "$began" "$SECONDS")
  echo "=== $row"
  if ((status != 0)); then
    explain "$name" "$log" "$status" >&2
    exit 1
  fi
  echo "$row" >>"$scratch/rows"
}

# Sets the variable to yes if the command passes in time, and to no if it was stopped. A failure ends the run.
#
# The answer is no exit code, because in the condition of an `if`, bash would ignore set -e within all steps.
run_with_timeout() { # VARIABLE SECONDS COMMAND...
  set -m
  "${@:3}" </dev/null &
  timed_group=$!
  set +m
  if timeout --foreground "$2" tail --pid=$timed_group --follow --sleep-interval=0.1 /dev/null; then
    wait $timed_group
    printf -v "$1" yes
  else
    stop_background
    printf -v "$1" no
  fi
  timed_group=
}

stop_background() {
  local group
  for group in "${background[@]}" $timed_group; do
    kill -- "-$group" 2>/dev/null || continue
    # Scripts get some time to remove their mounts and files.
    timeout 10 sh -c "while kill -s 0 -- -$group; do sleep 0.1; done" 2>/dev/null || kill -KILL -- "-$group" 2>/dev/null || true
  done
}

# The policy is one of chrt, such as other or idle. The output is held back until join_background, so that steps do not mix their lines.
start_background() { # POLICY COMMAND...
  echo "=== in the background: ${*:3}"
  set -m
  (
    background=()
    chrt "--$1" --pid 0 "$BASHPID" || true
    "${@:2}"
  ) </dev/null >"$scratch/$1.output" 2>&1 &
  background[$1]=$!
  set +m
}

join_background() { # POLICY...
  local policy status=0
  for policy in "$@"; do
    if [[ ! ${background[$policy]-} ]]; then continue; fi
    wait "${background[$policy]}" || status=$?
    unset "background[$policy]"
    cat "$scratch/$policy.output"
    if ((status != 0)); then exit 1; fi
  done
}

stop_if_background_failed() {
  local policy
  for policy in "${!background[@]}"; do
    kill -0 "${background[$policy]}" 2>/dev/null || join_background "$policy"
  done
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
  local passed passed_count ignored ignored_count line rows test_logs
  mapfile -t rows <"$scratch/rows"
  mapfile -t test_logs < <(awk -v logs="$logs" '{ print logs "/" $1 ".log" }' "$scratch/rows")
  # Without a file, sed and awk would wait for stdin.
  test_logs+=(/dev/null)
  printf '\n=== passed in %d s, %d CPU-s\n' "$SECONDS" $(($(cpu_seconds) - cpu_seconds_at_start))
  for line in "${rows[@]}" "${notes[@]}"; do echo "    $line"; done
  # A test that one step ignores may pass in another.
  passed=$(sed -n 's/^test \([^ ]*\) *\.\.\. ok$/\1/p' "${test_logs[@]}" | sort -u)
  ignored=$(sed -n 's/^test \([^ ]*\) *\.\.\. ignored/\1/p' "${test_logs[@]}" | sort -u | awk -F '[ ,]' \
    'NR == FNR { passed[$1]; next } !($1 in passed)' <(echo "$passed") -)
  while read -r line; do
    if [[ $line ]]; then echo "    SKIPPED $line"; fi
  done <<<"$ignored"
  sed 's/^/    /' "$scratch/skipped"
  # Each test and each step counts once, and so does each part that did not fit. A run with a failure has ended before this line.
  passed_count=$(awk '/^test result: ok/ { count += $4 } END { print count + 0 }' "${test_logs[@]}")
  ignored_count=$(grep --count . <<<"$ignored" || true)
  echo "$((passed_count + ${#rows[@]})) passed, 0 failed, $((ignored_count + $(wc -l <"$scratch/skipped"))) skipped"
}
