# Chooses the step and the long tests that have their turn. Sourced by .ci/run.
#
# The choice depends only on the commit, so that a repeated run does the same.

# A row has a step, its weight in the choice, the number of parts into which the long tests are divided beside it (0: none of them
# runs), and the paths that it tests. The cheaper the step, the more long tests fit into the 30 minutes of a run.
turns=(
  'kubernetes 5 0 ^(Cargo\.|(operator|charts|deploy|proto|tests/kubernetes)/|\.ci/)'
  'dist       1 8 ^(Cargo\.|node/(archive|cli)/|operator/|deploy/)'
  'fuzz       1 8 ^(fuzz|proto|node/(raft|storage|server/src/wire|replicate-log|replicator))/'
  'packages   1 8 ^(Cargo\.|node/(archive|cli)/|deploy/|\.ci/)'
  'planted    1 8 ^(node/(raft|storage|server|replicator)|tests/simulation)/'
  'docs       1 3 ^(docs/|node/client/|node/state-machine/|.*lib\.rs)'
  'go_peers   1 3 ^(Cargo\.|(node|proto|tests/processes)/)'
)
# As many as tests/kubernetes/tests/main/main.rs has parts. With fewer, a turn would run several.
kubernetes_parts=10
# The programs of images.
dist_programs=(raftctl raft-replicator raft-operator key-value)

steps_by_turns() { printf '%s\n' "${turns[@]%% *}"; }

# A number from the commit's hash. Each choice takes other digits, so that all combinations occur.
draw() { # POSITION
  local hash
  hash=$(git rev-parse HEAD)
  echo $((16#${hash:$1*8:8}))
}

# The files of all commits of the last half day, because many commits arrive together.
changed_files() {
  local base
  base=$(git rev-list -1 --before="$(($(git log -1 --format=%ct) - 43200))" HEAD)
  git diff --name-only "${base:-$(git rev-list --max-parents=0 HEAD | tail -n 1)}" HEAD
}

# Prints a step. Any step may have its turn, and a step that tests changed files is three times as likely.
choose_step() {
  local lots=() files row name weight paths
  files=$(changed_files)
  for row in "${turns[@]}"; do
    read -r name weight _ paths <<<"$row"
    if grep -qE "$paths" <<<"$files"; then weight=$((weight * 3)); fi
    while ((weight-- > 0)); do lots+=("$name"); done
  done
  echo "${lots[$(draw 0) % ${#lots[@]}]}"
}

# Exports the variables that limit the steps of a turn, unless they are set.
limit_to_turn() { # STEP
  local row name parts long=
  for row in "${turns[@]}"; do
    read -r name _ parts _ <<<"$row"
    if [[ $name != "$1" ]]; then continue; fi
    if ((parts == 0)); then long=none; else long=$(($(draw 1) % parts))/$parts; fi
  done
  if [[ ! $long ]]; then
    echo ".ci/run: $1 takes no turns; choose among $(steps_by_turns | paste -sd ' ')" >&2
    return 2
  fi
  export RAFT_TEST_TURN=${RAFT_TEST_TURN:-$long} CI_SEEDS=${CI_SEEDS:-50}
  case $1 in
    kubernetes) export RAFT_TEST_KUBERNETES_TURN=${RAFT_TEST_KUBERNETES_TURN:-$(($(draw 2) % kubernetes_parts))/$kubernetes_parts} ;;
    dist) export CI_DIST=${CI_DIST:-${dist_programs[$(draw 2) % ${#dist_programs[@]}]}} ;;
  esac
}

# Prints the limits as assignments for a shell, each followed by a space.
limits() {
  local name
  for name in RAFT_TEST_TURN RAFT_TEST_KUBERNETES_TURN CI_DIST CI_SEEDS; do
    if [[ ${!name-} ]]; then printf '%s=%q ' "$name" "${!name}"; fi
  done
}
