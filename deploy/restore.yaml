# The pod in which deploy/recover restores a backup: see "Restore a backup on Kubernetes" in docs/backup.md.
# The script sets the name, the PVC, the image and the user.
apiVersion: v1
kind: Pod
metadata:
  name: restore
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  initContainers:
    # Waits for the backup, and moves all data on the volume into a new folder, because a restore needs an empty folder.
    - name: upload
      image: busybox:1.37
      command:
        - sh
        - -ec
        - |
          until [ -f /backup/backup.snapshot ]; do sleep 1; done
          old=/volume/old-$(date +%s)
          mkdir "$old"
          for folder in node replicator state-machine; do
            if [ -e "/volume/$folder" ]; then mv "/volume/$folder" "$old"; fi
          done
      securityContext: &restricted
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        readOnlyRootFilesystem: true
      volumeMounts: &folders
        - {name: data, mountPath: /volume}
        - {name: backup, mountPath: /backup}
  containers:
    - name: restore
      image: raft-node:0.2.0-dev
      command: [/raftctl, snapshot, restore, /backup/backup.snapshot, --data-dir=/volume/node, --id=1, --yes]
      securityContext: *restricted
      volumeMounts: *folders
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-demo-0}
    - name: backup
      emptyDir: {}
