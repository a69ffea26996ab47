{{- /* --reuse-values omits new values. */ -}}
{{- $monitoring := .Values.monitoring | default dict }}
{{- if $monitoring.enabled }}
{{- $name := include "raft-operator.name" . }}
{{- $labels := mustMergeOverwrite (include "raft-operator.labels" . | fromYaml) ($monitoring.labels | default dict) }}
{{- if not .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "raft-operator.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      # The label namespace of conditions is that of the RaftCluster.
      honorLabels: true
---
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-clusters
  namespace: {{ .Release.Namespace }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  namespaceSelector:
    {{- if .Values.watchNamespaces }}
    matchNames:
      {{- toYaml .Values.watchNamespaces | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: raft-log-replicator
    matchExpressions:
      - key: app.kubernetes.io/component
        operator: In
        values: [node, archive]
  podMetricsEndpoints:
    {{- range tuple "node-http" "replicator-http" "archive-http" }}
    - port: {{ . }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance]
          targetLabel: raftcluster
      # This drops the aliases that some metrics have.
      metricRelabelings:
        - action: keep
          sourceLabels: [__name__]
          regex: (raftlog|process)_.+
    {{- end }}
---
# Workers have no label raftcluster: alerts count the targets with that label as members.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-consumers
  namespace: {{ .Release.Namespace }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  namespaceSelector:
    {{- if .Values.watchNamespaces }}
    matchNames:
      {{- toYaml .Values.watchNamespaces | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: raft-log-replicator
      app.kubernetes.io/component: consumer
  podMetricsEndpoints:
    - port: consumer-http
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance]
          targetLabel: raftconsumer
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  groups:
    {{- include "raft-operator.alerts" . | nindent 4 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    {{- mustMergeOverwrite (include "raft-operator.labels" . | fromYaml) ($monitoring.dashboardLabels | default (dict "grafana_dashboard" "1")) | toYaml | nindent 4 }}
data:
  raft-log-replicator.json: |
    {{- .Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
