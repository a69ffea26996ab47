# Starts and stops the clusters for tests/kubernetes, and the Docker engine for kind. Sourced by .ci/run.
#
# A cluster runs only during a step, because an idle control plane takes CPU time from all other tests. It stays after a failure, so that
# the cause can be found. If KUBECONFIG is set, its cluster has to have the images of RAFT_TEST_IMAGES.
# shellcheck disable=SC2154

k8s=$shared/k8s
test_engine=$shared/kind
# The command before a test, with which it reaches the cluster.
beside_cluster=()
skipped_tests=()

on_kubernetes() { # FILTER...
  start_cluster
  kubernetes_tests "$@"
  stop_clusters
}

kubernetes_tests() { # FILTER...
  local name
  for name in "${skipped_tests[@]}"; do echo "test $name ... ignored, on kind"; done
  run_tests "${beside_cluster[@]}" cargo test -p kubernetes-tests --test main -- "$@" "${skipped_tests[@]/#/--skip=}"
}

# For work on a test: leaves a cluster running, and prints the variables that cargo test needs for it.
step_cluster() {
  start_cluster
  export -p | grep -E '^declare -x (PATH|KUBECONFIG|RAFT_TEST_IMAGES|RAFT_TEST_NODE_FAULT)='
  echo "Run the tests with: ${beside_cluster[*]/on_engine/$test_engine/run} cargo test -p kubernetes-tests"
  if [ -f "$scratch/to_stop" ]; then echo "Stop the cluster with: $(<"$scratch/to_stop")"; fi
}

# Starts a cluster with all images that this run has built.
start_cluster() {
  local built
  if [[ ${KUBECONFIG-} ]]; then return; fi
  mapfile -t built < <(basename --suffix=.tar "$images"/*.tar)
  if [[ ${CI_KIND-} || ! -x $k8s/up ]]; then
    start_kind "${built[@]}"
    return
  fi
  to_stop "$k8s/down"
  start_kubelets
  # shellcheck disable=SC1091
  . "$k8s/env"
  export RAFT_TEST_NODE_FAULT="$PWD/.ci/node-fault"
  load_images "$k8s/load" "${built[@]}"
}

# A host that is busy with something else can be too slow for the limits of "up", which begins anew when called again.
start_kubelets() {
  local try state
  # shellcheck disable=SC1091,SC2153
  state=$(. "$k8s/env" && echo "$STATE")
  for try in 1 2 3; do
    if "$k8s/up"; then return; fi
    echo "try $try of 3 to start a cluster failed; the last lines of its logs:" >&2
    uptime >&2
    tail --quiet --lines=3 "$state"/log/{kubelet,containerd}-*.log "$state"/log/apiserver.log 2>/dev/null | cut -c -300 >&2 || true
    "$k8s/down"
  done
  return 1
}

start_kind() { # IMAGE...
  export KUBECONFIG=$PWD/target/ci/kubeconfig RAFT_TEST_NODE_FAULT=$PWD/tests/kubernetes/kind
  # The volumes of kind have no size, so none can be filled.
  skipped_tests=(storage::full_disks_are_reported_and_replaced_during_the_outage storage::a_filling_volume_grows_once_its_class_allows_that)
  if has_test_engine; then
    start_engine
    beside_cluster=(on_engine env KUBECONFIG="$KUBECONFIG")
    "${beside_cluster[@]}" tests/kubernetes/kind up
  else
    docker info &>/dev/null ||
      fail "no cluster for tests/kubernetes: start Docker for kind, or set KUBECONFIG and RAFT_TEST_IMAGES, as docs/internals/testing.md says"
    provide kind
    to_stop tests/kubernetes/kind down
    tests/kubernetes/kind up
    command -v kubectl >/dev/null || docker cp raft-test-control-plane:/usr/bin/kubectl "$tools/bin"
  fi
  load_images load_into_kind "$@"
}

load_into_kind() { "${beside_cluster[@]}" tests/kubernetes/kind load "$1"; }

# Copies images to the Kubernetes nodes, and lists them in RAFT_TEST_IMAGES.
load_images() { # COMMAND IMAGE...
  local name
  export RAFT_TEST_IMAGES=
  for name in "${@:2}"; do
    "$1" "$images/$name.tar"
    RAFT_TEST_IMAGES+=${RAFT_TEST_IMAGES:+,}$name=$(<"$images/$name.name")
  done
}

# Whether there is a Docker engine for tests next to the checkout. It runs in namespaces of its own, and pulls nothing.
has_test_engine() { [ -x "$test_engine/up" ]; }

# Compiles and downloads the programs of that engine, unless its cache has them.
step_docker_engine() {
  if has_test_engine; then "$test_engine/build"; fi
}

# A failed run may have left containers behind.
start_engine() {
  "$test_engine/down"
  to_stop "$test_engine/down"
  "$test_engine/up"
}

# The engine gives its commands another home directory.
on_engine() { # COMMAND...
  CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup} GOPATH=$(go env GOPATH) GOCACHE=$(go env GOCACHE) \
    "$test_engine/run" "$@"
}

# Remembers a command for stop_clusters. It goes into a file, because another process stops a part at the time limit.
to_stop() { # COMMAND...
  echo "${*@Q}" >>"$scratch/to_stop"
}

stop_clusters() {
  if [ ! -f "$scratch/to_stop" ]; then return; fi
  bash -e "$scratch/to_stop"
  rm "$scratch/to_stop"
}
