# Five nodes, five replicators, and a client that submits operation-1, operation-2, ... every ten seconds.
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: demo
spec:
  replicas: 5
  # Every client that reaches it may submit and read, as curl does in the README; minimal.yaml requires TLS and a permission instead.
  # raftctl in the pods has all permissions.
  access: {anonymous: [submit, read]}
  storage:
    size: 256Mi
    retention:
      # Deletes the volumes with the RaftCluster.
      whenDeleted: Delete
  testClient:
    enabled: true
