# Runs and reports steps. Sourced by .ci/run.

logs=target/ci
environment=$logs/environment${CI_BACKGROUND:+-background}
rows=()

# Processor seconds that the whole machine has spent: containers are no children of this script. Steps in the background are nice, and
# count their own children.
processor_seconds() {
  local user system _
  if [[ ${CI_BACKGROUND-} ]]; then
    read -r user system < <(cut -d ' ' -f 16,17 "/proc/$$/stat")
  else
    read -r _ user _ system _ </proc/stat
  fi
  echo $(((user + system) / $(getconf CLK_TCK)))
}

# The same with the steps in the background.
machine_seconds() {
  local user nice system _
  read -r _ user nice system _ </proc/stat
  echo $(((user + nice + system) / $(getconf CLK_TCK)))
}
machine_seconds_at_start=$(machine_seconds)

# Runs steps only while a processor is idle. Linux may divide the time between sessions first, so theirs gets the lowest weight too.
start_in_background() { # STEP...
  echo "in the background: $*"
  CI_BACKGROUND=1 setsid bash -c 'echo 19 >/proc/self/autogroup; exec nice -n 19 chrt --idle 0 bash .ci/run "$@"' background "$@" \
    >"$logs/background.log" 2>&1 &
  background_group=$!
  trap 'kill -- "-$background_group" 2>/dev/null || true' EXIT
}

wait_for_background() {
  local status=0
  printf '\n=== waiting for the steps in the background, %d s since the start\n' "$SECONDS"
  wait "$background_group" || status=$?
  trap - EXIT
  sed '/^=== passed in /,$d' "$logs/background.log"
  if ((status != 0)); then exit "$status"; fi
  mapfile -t -O "${#rows[@]}" rows < <(sed -n 's/^=== \(.* CPU-s\), .*/\1, in the background/p' "$logs/background.log")
}

is_step() { declare -F "step_$1" >/dev/null; }

run_step() { # NAME
  local name=$1 began=$SECONDS processor log status
  processor=$(processor_seconds)
  log=$logs/$name.log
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
  rows+=("$(printf '%-18s %5d s %6d CPU-s' "$name" $((SECONDS - began)) $(($(processor_seconds) - processor)))")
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
  grep -hoE 'to rerun pass `[^`]*`' "$2" | sed 's/to rerun pass `\(.*\)`/repeat: cargo test --release \1/' | sort -u || true
  echo "repeat the step: $(limits).ci/run $1    (its output is in $2)"
  df -h . /tmp | sed 's/^/    /'
  free -m | sed 's/^/    /'
}

summary() {
  printf '\n=== passed in %d s, %d CPU-s\n' "$SECONDS" $(($(machine_seconds) - machine_seconds_at_start))
  printf '    %s\n' "${rows[@]}"
}
