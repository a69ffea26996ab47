# Three nodes that keep every event. The pods of its own namespace may submit, read and consume, and nobody else. They mount this volume
# at /var/run/secrets/raftlog.io, where raftctl and the SDKs find it: see docs/operating/kubernetes-tls.md.
#   projected:
#     sources:
#       - configMap: {name: minimal-ca}
#       - serviceAccountToken: {path: token, audience: raftlog.io/NAMESPACE/minimal}
# raftctl in the cluster's pods has all permissions. All else has defaults, which `kubectl get raft minimal -o yaml` shows.
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: minimal
spec:
  replicas: 3
