# An event store: three nodes that keep every operation. Clients append and read by subject at port 5001 of Service events.
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: events
spec:
  replicas: 3
  storage:
    # Each volume holds one compressed copy of the history: see docs/operating/disks.md. Full volumes refuse submissions, so choose a
    # storage class with allowVolumeExpansion, and set maxSize to let them grow by themselves.
    size: 10Gi
  # Clients mount the volume of docs/operating/kubernetes-tls.md. Operations record the ServiceAccount of their submitter.
  tls: {clients: Require}
  access:
    rules:
      - {who: {serviceAccount: shop/orders}, may: [submit, read]}
  # A copy outside of Kubernetes, from which a new cluster gets the whole history: see docs/operating/archive.md.
  #archive: {url: s3://backups/events, secretName: s3}
