# Erases the data of the subjects below visits/ once it is 30 days old, every night: see docs/operating/erasure.md. An archive keeps it for
# archive.eraseAfter longer. This is for the RaftCluster of event-store.yaml in namespace shop, whose spec also needs:
#   allowErasure: true
#   access:
#     rules:
#       - {who: {serviceAccount: shop/erase-visits}, may: [erase, read]}
# That permission cannot be limited to a prefix: whoever can run pods with this ServiceAccount can erase every subject.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: erase-visits
automountServiceAccountToken: false
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: erase-visits
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      template:
        spec:
          serviceAccountName: erase-visits
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: erase
              # Use the image in status.images.node of the RaftCluster.
              image: raft-node:0.6.0-dev
              # The Job ends once the erasure is committed. The alert RaftErasureUnfinished reports a member that does not carry it out.
              command: [/raftctl, erase, --prefix=visits/, --before=30d, --yes]
              env:
                - {name: RAFTCTL_ENDPOINTS, value: "events:5001"}
                - {name: RAFTCTL_REPLICATORS, value: "events:6001"}
              resources:
                requests: {cpu: 10m, memory: 32Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: access, mountPath: /var/run/secrets/raftlog.io, readOnly: true}
          volumes:
            - name: access
              projected:
                sources:
                  - serviceAccountToken: {path: token, audience: raftlog.io/shop/events}
                  - configMap: {name: events-ca}
