# Three nodes that replicate a ledger. Its state machine is written in Python; any language with gRPC is suitable. Operations and queries:
# sdk/examples/ledger/README.md.
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: ledger
spec:
  replicas: 3
  # Clients need TLS and a permission. raftctl in the pods has all permissions.
  tls: {clients: Require}
  replicator:
    executor:
      stateMachine:
        # The container gets the variables STATE_MACHINE_LISTEN, the unix socket to listen on, and STATE_MACHINE_DATA_DIR, a directory of
        # the pod's volume.
        image: ledger:0.6.0-dev
        resources:
          requests: {cpu: 100m, memory: 64Mi}
          limits: {memory: 256Mi}
