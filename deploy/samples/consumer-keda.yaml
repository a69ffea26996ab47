# Scales the RaftConsumer of consumer.yaml in namespace billing by the operations that its pods could deliver. It needs KEDA, and a
# Prometheus that scrapes the cluster by the chart's PodMonitor. Leave spec.replicas out of the RaftConsumer, or each apply of it undoes
# the scaling.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: orders
spec:
  # The RaftConsumer, not its Deployment, whose replicas the operator would restore.
  scaleTargetRef: {apiVersion: raftlog.io/v1alpha1, kind: RaftConsumer, name: orders}
  # The first pod declares the consumer, and the metric exists only from then on.
  minReplicaCount: 1
  # Operations also pile up while the endpoint is down. When it returns, it gets this many times http.parallel requests at a time.
  maxReplicaCount: 4
  triggers:
    - type: prometheus
      metadata:
        serverAddress: http://prometheus-operated.monitoring:9090
        # More pods cannot help with parked or postponed queues, scheduled operations or a paused consumer, so this figure leaves them out.
        # Only the leader has this series. last_over_time bridges a change of leader.
        query: >-
          max(last_over_time(raftlog_consumer_pending_runnable{namespace="shop", raftcluster="events", consumer="billing.orders"}[1m]))
        # Pending operations for each pod. With maxLeases or maxRate, the figure is at most the number of requests that may run at a
        # time, so write the value of http.parallel here.
        threshold: "1000"
