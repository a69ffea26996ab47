# The pod in which deploy/recover reads a volume, or turns it into a cluster with a single voter: see "Lost majority" in docs/operating/recovery.md.
# The script sets the name, the PVC, the image, the user and the resources.
apiVersion: v1
kind: Pod
metadata:
  name: recover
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
  containers:
    - name: recover
      image: raft-node:0.6.0-dev
      # Without --yes, it reports what it would do, changes nothing, and exits with code 2.
      args: [recover, --data-dir=/var/lib/raftlog, --as-single-voter]
      env:
        - {name: RAFT_REPLICATOR_DATA_DIR, value: /var/lib/replicator}
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        readOnlyRootFilesystem: true
      volumeMounts:
        - {name: data, mountPath: /var/lib/raftlog, subPath: node}
        - {name: data, mountPath: /var/lib/replicator, subPath: replicator}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-demo-0}
