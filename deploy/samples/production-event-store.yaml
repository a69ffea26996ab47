# An event store in production: it keeps every operation, and copies them to a bucket. Set the bucket and the access rules, and create the
# Secret first: see docs/operating/archive.md. production.yaml explains the settings that both files have.
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: events
spec:
  replicas: 5
  # This is the backup, because a snapshot has no operations.
  archive:
    url: s3://backups/events
    # It has variables such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION.
    secretName: s3
  # For personal data: see docs/operating/erasure.md.
  #allowErasure: true
  # For jobs and telemetry: see docs/operating/expiry.md.
  #expire: [{prefix: jobs/, after: 7d}]
  storage:
    # Each volume holds the whole history, compressed. The storage class needs allowVolumeExpansion.
    size: 20Gi
    maxSize: 320Gi
    retention:
      whenDeleted: Retain
      whenScaled: Delete
  resources:
    node:
      requests: {cpu: 250m, memory: 256Mi}
      limits: {memory: 512Mi}
    replicator:
      requests: {cpu: 100m, memory: 128Mi}
      limits: {memory: 512Mi}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels: {app.kubernetes.io/instance: events, app.kubernetes.io/component: node}
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels: {app.kubernetes.io/instance: events, app.kubernetes.io/component: node}
  tls:
    clients: Require
  access:
    rules:
      - {who: {serviceAccount: shop/orders}, may: [submit, read]}
  networkPolicy:
    enabled: true
  log:
    format: json
    level: warn
