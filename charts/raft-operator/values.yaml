# The operator's image.
image:
  repository: raft-operator
  # The default is the chart's appVersion.
  tag: ""
  # Such as sha256:...; replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Secrets for pulling the image, such as [{name: registry}], in the release's namespace.
  pullSecrets: []

# Only the replica that holds the Lease acts; another replica takes over within 20 s. Several replicas have a
# PodDisruptionBudget.
replicas: 1

# Namespaces to manage; all if it is empty. With a list, the operator has no cluster-wide RBAC permissions.
watchNamespaces: []

# Images for RaftClusters that name none. RaftConsumers always run this image of nodes. The defaults are raft-node and raft-replicator
# with the chart's appVersion as tag.
defaultImages:
  node: ""
  replicator: ""

crds:
  # Whether the release contains the CustomResourceDefinitions of RaftCluster and RaftConsumer.
  install: true
  # Whether the definitions stay when the release is uninstalled, and with them every RaftCluster and RaftConsumer.
  keep: true

# Whether Kubernetes' role view may read RaftClusters and RaftConsumers, and its roles edit and admin may change them. With null, they
# may unless watchNamespaces is set.
aggregatedRoles: null

tls:
  # Whether nodes use mTLS between them. For their certificates, the operator may get, create and patch Secrets in the namespaces that it
  # manages. With false, it may not: before, set tls.peers and tls.clients of all RaftClusters to Off, and wait until their status shows it.
  # No client can authenticate then, so every RaftCluster needs access.anonymous.
  enabled: true

# Resources of the operator's container.
resources:
  requests:
    cpu: 50m
    memory: 32Mi
  limits:
    memory: 128Mi

log:
  # plain, or json for one object per line.
  format: plain
  # A level, or a filter in the format of RUST_LOG.
  level: info

# User and group of the operator's pods and of helm test. Assigned leaves them to OpenShift, which assigns them by namespace.
runAsUser: 65532

# Scheduling of the operator's pods. They leave a failed Kubernetes node after 5 s, unless tolerations has the keys
# node.kubernetes.io/not-ready and node.kubernetes.io/unreachable.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

# Additional labels and annotations of its pods. Labels of the chart cannot be replaced.
podLabels: {}
podAnnotations: {}

# A ServiceMonitor and the Service that it selects. They require the Prometheus operator.
serviceMonitor:
  enabled: false
  # Additional labels, which may replace those of the chart, for a Prometheus that selects by labels.
  labels: {}

# PodMonitors for the operator, RaftClusters and RaftConsumers, alerts in a PrometheusRule, and a dashboard for Grafana. They require
# the Prometheus operator.
monitoring:
  enabled: false
  # Additional labels of PodMonitors and PrometheusRule, which may replace those of the chart, for a Prometheus that selects by labels.
  labels: {}
  # Names of alerts to leave out, such as [RaftDiskSlow].
  disabledAlerts: []
  # Address of docs/runbooks.md, as your team reads it, for the links of alerts. The default is the path itself.
  runbooks: ""
  # Labels by which Grafana's sidecar finds the ConfigMap of the dashboard.
  dashboardLabels:
    grafana_dashboard: "1"

# A NetworkPolicy that allows only the connections that the operator needs.
networkPolicy:
  enabled: false
  # Ports of the API server. Depending on the network, a policy applies to the port of its Service or to the port behind
  # it.
  apiServerPorts: [443, 6443]
