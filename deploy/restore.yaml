# The pod in which deploy/recover restores a backup: see "Restore a backup on Kubernetes" in docs/operating/backup.md.
# The script sets the name, the PVC, the image, the user and the resources.
apiVersion: v1
kind: Pod
metadata:
  name: restore
  # It uses no network, so it needs no proxy of a service mesh.
  labels:
    sidecar.istio.io/inject: "false"
  annotations:
    linkerd.io/inject: disabled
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
    - name: upload
      image: busybox:1.37
      command: [sh, -c, "until [ -f /backup/backup.snapshot ]; do sleep 1; done"]
      securityContext: &restricted
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        readOnlyRootFilesystem: true
      volumeMounts: &directories
        - {name: data, mountPath: /volume}
        - {name: backup, mountPath: /backup}
    # A corrupt backup ends the pod before the volume is changed.
    - name: check
      image: raft-node:0.6.0-dev
      command: [/raftctl, snapshot, inspect, /backup/backup.snapshot]
      securityContext: *restricted
      volumeMounts: *directories
    # A restore needs an empty directory.
    - name: move-aside
      image: busybox:1.37
      command:
        - sh
        - -ec
        - |
          old=/volume/old-$(date +%s)
          mkdir "$old"
          for directory in node replicator state-machine; do
            if [ -e "/volume/$directory" ]; then mv "/volume/$directory" "$old"; fi
          done
          echo "The previous data of this volume are in its directory ${old#/volume/}."
      securityContext: *restricted
      volumeMounts: *directories
  containers:
    - name: restore
      image: raft-node:0.6.0-dev
      command: [/raftctl, snapshot, restore, /backup/backup.snapshot, --data-dir=/volume/node, --id=1, --yes]
      securityContext: *restricted
      volumeMounts: *directories
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-demo-0}
    - name: backup
      emptyDir: {}
