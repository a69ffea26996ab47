# Signed requests to an endpoint of yours, many subjects at a time. A subject that fails is parked, and stops no other.
#   kubectl create secret generic webhook --from-literal=secret="whsec_$(openssl rand -base64 32)"
#   kubectl apply -f deploy/samples/delivery.yaml
#   kubectl raft parked delivery list
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: delivery
spec:
  # Without access, the pods of this namespace may submit, read and consume: see minimal.yaml.
  replicas: 3
  replicator:
    # One replicator sends each operation. The parked operations survive failovers.
    executeOn: leader
    executor:
      http:
        url: http://receiver:8080/events
        parallel: 64
        signingSecretName: webhook
        timeout: 10s
        retry: {onFailure: Park}
