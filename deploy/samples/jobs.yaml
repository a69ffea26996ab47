# A job queue beside events that are kept: see docs/guides/jobs.md. Jobs go to your Service mailer at a limited rate, and expire after a week.
# Apply it in the namespace shop, which the access rules name.
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: store
spec:
  replicas: 3
  # All other subjects, such as orders/42, are kept.
  expire:
    - {prefix: jobs/, after: 7d}
  storage:
    size: 10Gi
  tls: {clients: Require}
  access:
    rules:
      - {who: {serviceAccount: shop/orders}, may: [submit, read]}
      - {who: {serviceAccount: shop/mailer}, may: [consume, read]}
---
apiVersion: raftlog.io/v1alpha1
kind: RaftConsumer
metadata:
  name: mail
spec:
  clusterRef: {name: store}
  serviceAccountName: mailer
  prefixes: [jobs/mail/]
  start: First
  # These limits apply to all pods together.
  maxRate: 10/s
  maxLeases: 4
  http:
    url: http://mailer/jobs
    # A job that has failed for more than an hour is parked. No later job expires until you retry or drop it.
    retry: {maxAttempts: 100}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mailer
---
# For your pods that append orders and jobs. They mount the volume of docs/operating/kubernetes-tls.md.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: orders
