# Alerts from the metrics of the operator, for Prometheus' rule_files. The chart adds them to a PrometheusRule. Prometheus has to keep the
# labels of the metrics (honor_labels), because namespace is that of the RaftCluster.
groups:
  - name: raft-operator
    rules:
      - alert: RaftClusterUnavailable
        expr: |
          max by (namespace, raftcluster) (
            raftlog_operator_cluster_condition{condition="Available", status="true"}
          ) == 0
          unless on (namespace, raftcluster) raftlog_operator_cluster_condition{condition="Hibernated", status="true"} == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: RaftCluster {{ $labels.namespace }}/{{ $labels.raftcluster }} is not available
          description: >-
            RaftCluster {{ $labels.raftcluster }} in namespace {{ $labels.namespace }} has not accepted operations for 10 minutes. Its
            condition Degraded says why, and what to do: kubectl describe raft {{ $labels.raftcluster }} --namespace
            {{ $labels.namespace }}
          runbook_url: docs/runbooks.md#raftclusterunavailable

      - alert: RaftClusterDegraded
        expr: |
          max by (namespace, raftcluster) (
            raftlog_operator_cluster_condition{condition="Degraded", status="true"}
          ) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: RaftCluster {{ $labels.namespace }}/{{ $labels.raftcluster }} needs attention
          description: >-
            RaftCluster {{ $labels.raftcluster }} in namespace {{ $labels.namespace }} has been degraded for 30 minutes. Its condition
            Degraded says why, and what to do: kubectl describe raft {{ $labels.raftcluster }} --namespace {{ $labels.namespace }}
          runbook_url: docs/runbooks.md#raftclusterdegraded

      - alert: RaftStateDiverged
        expr: |
          max by (namespace, raftcluster) (
            raftlog_operator_cluster_condition{condition="StateDiverged", status="true"}
          ) == 1
          unless on (namespace, raftcluster) raftlog_operator_cluster_condition{condition="Hibernated", status="true"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: State machines of RaftCluster {{ $labels.namespace }}/{{ $labels.raftcluster }} differ
          description: >-
            State machines of RaftCluster {{ $labels.raftcluster }} in namespace {{ $labels.namespace }} gave different results for the same
            operation, so reads depend on the member that answers. Condition StateDiverged reports the operation and the pods in the
            minority. If you can lose their states and any history that only they have, replace those.
          runbook_url: docs/runbooks.md#raftstatediverged

      # A failing step is tried again after 5 minutes at the latest.
      - alert: RaftOperatorFailing
        expr: |
          sum by (step, reason) (increase(raftlog_operator_step_errors_total{reason!="Postponed"}[10m])) > 0
          or sum by (kind) (raftlog_operator_watches_failing) > 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: The operator of RaftClusters fails again and again
          description: >-
            {{ with $labels.step }}Step {{ . }} of the operator has failed for 20 minutes with reason {{ $labels.reason }}.{{ else }}The
            operator has not been able to watch objects of kind {{ $labels.kind }} for 20 minutes, and changes no cluster.{{ end }} Its log
            reports the object and the error. Missing RBAC permissions are the usual cause.
          runbook_url: docs/runbooks.md#raftoperatorfailing

      - alert: RaftOperatorDown
        expr: absent(raftlog_operator_leads == 1)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: No operator manages RaftClusters
          description: >-
            Clusters continue to serve, but are not repaired, scaled or upgraded. Look at the pods of the operator's Deployment, their log,
            and the Lease raft-operator in its namespace.
          runbook_url: docs/runbooks.md#raftoperatordown
