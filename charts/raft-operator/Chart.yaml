apiVersion: v2
name: raft-operator
description: Operator of the Raft Log Replicator, a replicated operation log for any application on Kubernetes
type: application
version: 0.6.0-dev
appVersion: 0.6.0-dev
icon: "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 8 8' fill='%232563eb'%3E%3Cpath d='M0 0h8v2H0zM0 3h8v2H0zM0 6h8v2H0z'/%3E%3C/svg%3E"
# lifecycle.preStop.sleep, which pods of a RaftCluster use, is on by default from here on.
kubeVersion: ">=1.30.0-0"
keywords: [raft, consensus, replication, event-store, operator]
annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Full Lifecycle
  artifacthub.io/crds: |
    - kind: RaftCluster
      version: v1alpha1
      name: raftclusters.raftlog.io
      displayName: Raft cluster
      description: A replicated log that executes its operations in order on every member.
    - kind: RaftConsumer
      version: v1alpha1
      name: raftconsumers.raftlog.io
      displayName: Raft consumer
      description: Delivers operations of a Raft cluster to an HTTP endpoint, in order within each subject.
