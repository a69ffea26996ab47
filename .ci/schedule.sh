# Runs steps after those that they need, fits parts into the time limit, and records their passes. Sourced by .ci/run.
# shellcheck disable=SC2154

parts=()
# The digest is that of the part's inputs when the run began.
declare -A minutes_of_part digest_of_part
# The end of a run needs this time, to stop a cluster and to fill the cache.
closing_seconds=60
# A part hangs if it has run for twice its expected time, and this much more.
hang_margin_seconds=300

plan() { python3 -B .ci/plan.py "$@"; }

read_parts() {
  local rows name minutes digest
  rows=$(plan all)
  while read -r name minutes digest; do
    parts+=("$name")
    minutes_of_part[$name]=$minutes
    digest_of_part[$name]=$digest
  done <<<"$rows"
}

# Prints the parts of a suite, or the part of this name.
parts_of() { # NAME
  printf '%s\n' "${parts[@]}" | awk -F : -v name="$1" '$1 == name || $0 == name'
}

# Prints a step or a part, and all steps that it needs, directly or not. Steps that have passed in this run are left out.
unfinished_for() { # NAME
  local name
  if has_passed "$1"; then return; fi
  echo "$1"
  for name in $(steps_before "$1"); do unfinished_for "$name"; done
}

# Prints the seconds that a part would take from now on.
seconds_for() { # PART
  local name minutes=${minutes_of_part[$1]}
  for name in $(unfinished_for "$1" | sort --unique); do minutes=$((minutes + ${minutes_of_step[$name]-0})); done
  echo $((minutes * 60))
}

run_once() { # NAME...
  local name
  for name in "$@"; do
    if has_passed "$name"; then continue; fi
    if ! can_run_here "$name"; then
      report_skipped "$name" 'this host lacks what it needs (see docs/internals/ci.md)'
      continue
    fi
    # shellcheck disable=SC2046
    run_once $(steps_before "$name")
    if [[ ${digest_of_part[$name]-} ]]; then run_part "$name"; else run_step "$name"; fi
    stop_if_background_failed
  done
}

run_part() { # PART
  local digest=${digest_of_part[$1]}
  # A part that fails is outstanding, even if it has passed with these inputs before.
  if grep --quiet --no-messages "$digest" "$passes/$1"; then rm "$passes/$1"; fi
  run_step "$1"
  if [[ ${KUBECONFIG-} && $1 == kubernetes:* ]]; then
    echo "$1 stays outstanding, because the images in your own cluster may be of other code"
  elif grep --quiet "^$1 .* $digest$" <<<"$(plan all)"; then
    echo "$digest" >"$passes/$1"
  else
    echo "$1 stays outstanding, because its inputs changed during the run"
  fi
}

# The minutes of a part are an estimate, so the part is also stopped at the time limit.
run_if_it_fits() { # PART
  local expected left=$((limit_minutes * 60 - closing_seconds - SECONDS)) in_time
  expected=$(seconds_for "$1")
  if ((expected > left)); then
    report_skipped "$1" 'it would end too late'
    return
  fi
  rm -f "$logs/$1.log"
  run_with_timeout in_time "$left" run_once "$1"
  if [[ $in_time == yes ]]; then return; fi
  stop_clusters
  ! has_failure "$1" || fail "$1 had a failure before it was stopped at the time limit: see $logs/$1.log"
  ((left < 2 * expected + hang_margin_seconds)) || fail "$1 hangs: it should take $expected s, and was stopped after $left s; repeat it with .ci/run $1"
  report_skipped "$1" 'it was stopped at the time limit'
}

run_outstanding() { # FUNCTION
  local name outstanding
  outstanding=$(plan outstanding "$passes")
  for name in $outstanding; do "$1" "$name"; done
  notes+=("$((${#parts[@]} - $(wc -w <<<"$outstanding"))) of ${#parts[@]} parts had passed with the same inputs before: see .ci/run --list.")
}
