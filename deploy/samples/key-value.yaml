# Three nodes that replicate a key-value store. A state machine next to each replicator applies every operation once, in order, and clients
# receive the results. Operations and queries: sdk/examples/key-value/README.md.
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: key-value
spec:
  replicas: 3
  # Clients need TLS and a permission. raftctl in the pods has all permissions.
  tls: {clients: Require}
  replicator:
    executor:
      stateMachine:
        # The container gets the variables STATE_MACHINE_LISTEN, the unix socket to listen on, and STATE_MACHINE_DATA_DIR, a directory of
        # the pod's volume.
        image: key-value:0.6.0-dev
        resources:
          requests: {cpu: 100m, memory: 64Mi}
          limits: {memory: 256Mi}
