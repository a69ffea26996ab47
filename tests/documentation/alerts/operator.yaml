# As cluster.yaml, for the alerts from the operator's metrics.
rule_files: [../../../charts/raft-operator/files/alerts/operator.yaml]
evaluation_interval: 30s

tests:
  # A cluster is created, and later upgraded: evictions are refused while a pod is away. The operator is replaced, too.
  - name: an hour with an upgrade
    interval: 30s
    input_series:
      - {series: 'raftlog_operator_leads{pod="operator-1"}', values: '1x59 stale'}
      - {series: 'raftlog_operator_leads{pod="operator-2"}', values: '_x55 0x10 1x60'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="demo", condition="Available", status="true"}', values: '0x6 1x114'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="demo", condition="Degraded", status="true"}', values: '0x40 1x4 0x76'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="demo", condition="StateDiverged", status="true"}', values: '0x120'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="demo", condition="StateDiverged", status="unknown"}', values: '1x120'}
      - {series: 'raftlog_operator_step_errors_total{step="evict", reason="Postponed"}', values: '0x40 1+1x10 11x70'}
      - {series: 'raftlog_operator_watches_failing{kind="Pod"}', values: '0x120'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 1h, exp_samples: []}

  - name: a cluster loses its majority
    interval: 30s
    input_series:
      - {series: 'raftlog_operator_leads', values: '1x80'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="demo", condition="Available", status="true"}', values: '1x1 0x80'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="demo", condition="Degraded", status="true"}', values: '0x1 1x80'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{alertname="RaftClusterUnavailable"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 32m
        exp_samples:
          - {labels: '{alertname="RaftClusterUnavailable"}', value: 1}
          - {labels: '{alertname="RaftClusterDegraded"}', value: 1}

  - name: state machines differ
    interval: 30s
    input_series:
      - {series: 'raftlog_operator_leads', values: '1x10'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="demo", condition="StateDiverged", status="true"}', values: '0x2 1x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - {labels: 'ALERTS{alertname="RaftStateDiverged", alertstate="firing", namespace="shop", raftcluster="demo", severity="critical"}', value: 1}

  # The step is tried again every 5 minutes.
  - name: the operator lacks permissions
    interval: 1m
    input_series:
      - {series: 'raftlog_operator_leads', values: '1x60'}
      - {series: 'raftlog_operator_step_errors_total{step="apply", reason="Forbidden"}', values: '1x5 2x5 3x5 4x5 5x5 6x5 7x5'}
      - {series: 'raftlog_operator_watches_failing{kind="Pod"}', values: '1x60'}
    alert_rule_test:
      - {eval_time: 19m, alertname: RaftOperatorFailing, exp_alerts: []}
      - eval_time: 30m
        alertname: RaftOperatorFailing
        exp_alerts:
          - exp_labels: {step: apply, reason: Forbidden, severity: warning}
            exp_annotations:
              summary: The operator of RaftClusters fails again and again
              description: >-
                Step apply of the operator has failed for 20 minutes with reason Forbidden. Its log reports the object and the error.
                Missing RBAC permissions are the usual cause.
              runbook_url: docs/runbooks.md#raftoperatorfailing
          - exp_labels: {kind: Pod, severity: warning}
            exp_annotations:
              summary: The operator of RaftClusters fails again and again
              description: >-
                The operator has not been able to watch objects of kind Pod for 20 minutes, and changes no cluster. Its log reports the
                object and the error. Missing RBAC permissions are the usual cause.
              runbook_url: docs/runbooks.md#raftoperatorfailing

  # A replica that waits for the Lease is no operator.
  - name: no operator
    interval: 30s
    input_series:
      - {series: 'raftlog_operator_leads{pod="operator-1"}', values: '1x4 stale'}
      - {series: 'raftlog_operator_leads{pod="operator-2"}', values: '0x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples: [{labels: '{alertname="RaftOperatorDown"}', value: 1}]

  - name: a cluster hibernates for an hour, and then fails to wake
    interval: 1m
    input_series:
      - {series: 'raftlog_operator_leads', values: '1x80'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="demo", condition="Available", status="true"}', values: '1 0x80'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="demo", condition="Hibernated", status="true"}', values: '0 0 1x58 0x20'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="other", condition="Hibernated", status="true"}', values: '1x80'}
      - {series: 'raftlog_operator_cluster_condition{namespace="shop", raftcluster="other", condition="StateDiverged", status="true"}', values: '1x80'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[70m])', eval_time: 70m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 72m
        exp_samples: [{labels: '{alertname="RaftClusterUnavailable"}', value: 1}]
