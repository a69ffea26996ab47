# Settings to decide on before production. Sizes are starting points: measure, and adjust them. Only volumes cannot shrink.
# This cluster keeps every operation, and has no backup. For one, start from production-event-store.yaml.
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: production
spec:
  # Tolerates two failures at once, such as the loss of a Kubernetes node during the upgrade of another.
  replicas: 5
  # By default, the cluster uses the images that the operator was installed with, and keeps them when the operator is upgraded. Prefer
  # digests to tags.
  #image:
  #  node: registry.example/raft-node:0.6.0-dev
  #  replicator: registry.example/raft-replicator:0.6.0-dev
  #  pullSecrets: [{name: registry}]
  storage:
    size: 10Gi
    # Volumes double before they are full, up to this size. The storage class needs allowVolumeExpansion.
    maxSize: 100Gi
    # Each acknowledgement waits for an fsync, so the latency of the storage class determines that of the cluster. To change it later,
    # you replace every volume.
    #storageClassName: fast-ssd
    retention:
      # A new RaftCluster of the same name adopts retained volumes.
      whenDeleted: Retain
      whenScaled: Delete
  raft:
    # Followers notice the failure of a leader within the maximum. Across regions, use the defaults: 1500ms, 3s and 1s.
    electionTimeout:
      min: 1s
      max: 2s
    heartbeatInterval: 200ms
  resources:
    node:
      requests: {cpu: 250m, memory: 256Mi}
      limits: {memory: 512Mi}
    replicator:
      requests: {cpu: 100m, memory: 128Mi}
      limits: {memory: 512Mi}
  # Pods are spread over zones if possible, and over Kubernetes nodes strictly: with at least three, none runs a majority of pods. A drained
  # Kubernetes node is ignored, and its pods move to the others. With minDomains: 3, these pods would wait for it, and the drain for the
  # pods. If only two Kubernetes nodes were available for a while, delete a pod on the fuller one when the third returns.
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels: {app.kubernetes.io/instance: production, app.kubernetes.io/component: node}
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels: {app.kubernetes.io/instance: production, app.kubernetes.io/component: node}
  #priorityClassName: important
  # Clients need TLS and a permission. Pods authenticate by a token of their ServiceAccount: see docs/operating/kubernetes-tls.md. While all rules name
  # ServiceAccounts, the NetworkPolicy below admits clients from their namespaces only.
  tls:
    clients: Require
  access:
    rules:
      - {who: {serviceAccount: shop/checkout}, may: [submit, read]}
  # Allows only nodes of this cluster and the operator to connect to the peer port, if the network enforces policies.
  networkPolicy:
    enabled: true
  log:
    format: json
    level: warn
