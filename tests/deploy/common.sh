# Helpers of the tests in this directory.
# shellcheck shell=bash

patience_seconds=180

fail() { # MESSAGE
  echo "tests/deploy/${0##*/}: $1" >&2
  exit 1
}

eventually() { # COMMAND...
  local output deadline=$((SECONDS + patience_seconds))
  until output=$("$@" 2>&1); do
    ((SECONDS < deadline)) || fail "$* still fails after $patience_seconds s: $output"
    sleep 1
  done
}

prints() { # TEXT COMMAND...
  "${@:2}" | grep --fixed-strings -- "$1"
}

expect() { # OUTPUT COMMAND...
  local output
  output=$("${@:2}") || fail "${*:2} failed: $output"
  [[ $output == "$1" ]] || fail "${*:2} printed '$output' instead of '$1'"
}
