# Five nodes, five replicators, and a client that submits operation-1, operation-2, ... every ten seconds.
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: demo
spec:
  replicas: 5
  # This cluster is open, so that the commands of the README work: every pod of every namespace may submit, read and consume. Put no real
  # data into it. All other samples are closed: start from minimal.yaml. raftctl in the pods has all permissions.
  access: {anonymous: [submit, read, consume]}
  storage:
    size: 256Mi
    retention:
      # Deletes the volumes with the RaftCluster.
      whenDeleted: Delete
  testClient:
    enabled: true
