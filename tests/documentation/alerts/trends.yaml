# Alerts that look at hours of metrics. They are evaluated rarely, so that the test is quick.
rule_files: [../../../charts/raft-operator/files/alerts/cluster.yaml]
evaluation_interval: 10m

tests:
  # The pod store is full in three days, and slow in a month. The log of bounded has not reached its limit, and stopped grows no more.
  - name: disks grow for hours
    interval: 2m
    input_series:
      - {series: 'raftlog_node_disk_free_bytes{raftcluster="demo", pod="store"}', values: '2288-1x300'}
      - {series: 'raftlog_node_disk_bytes{raftcluster="demo", pod="store"}', values: '3000x300'}
      - {series: 'raftlog_node_retain_all{raftcluster="demo", pod="store"}', values: '1x300'}
      - {series: 'raftlog_node_disk_free_bytes{raftcluster="demo", pod="bounded"}', values: '2288-1x300'}
      - {series: 'raftlog_node_disk_bytes{raftcluster="demo", pod="bounded"}', values: '3000x300'}
      - {series: 'raftlog_node_retain_all{raftcluster="demo", pod="bounded"}', values: '0x300'}
      - {series: 'raftlog_node_disk_free_bytes{raftcluster="demo", pod="slow"}', values: '21600-1x300'}
      - {series: 'raftlog_node_disk_free_bytes{raftcluster="demo", pod="stopped"}', values: '2000-20x50 1000x249'}
    alert_rule_test:
      - {eval_time: 1h, alertname: RaftDiskFillingUp, exp_alerts: []}
      - eval_time: 8h
        alertname: RaftDiskFillingUp
        exp_alerts:
          - exp_labels: {raftcluster: demo, pod: store, severity: warning}
            exp_annotations:
              summary: The disk of store will be full within four days
              description: >-
                The disk of store, a node of cluster demo, will be full in 2d 20h 16m 0s at the present rate. Grow its volume, let old
                events expire, or cap the history.
              runbook_url: docs/runbooks.md#raftdiskfillingup
