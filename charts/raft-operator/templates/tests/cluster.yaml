{{- if include "raft-operator.isConnected" . }}
apiVersion: raftlog.io/v1alpha1
kind: RaftCluster
metadata:
  name: {{ include "raft-operator.testCluster" . }}
  namespace: {{ include "raft-operator.testNamespace" . }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  replicas: 1
  {{- if include "raft-operator.testHasToken" . }}
  tls: {clients: Require}
  access:
    anonymous: []
    rules:
      - {who: {serviceAccount: {{ .Release.Namespace }}/default}, may: [submit]}
  {{- else }}
  access:
    anonymous: [submit]
  {{- end }}
  {{- with include "raft-operator.user" . }}
  {{- if ne . "65532" }}
  runAsUser: {{ . }}
  {{- end }}
  {{- end }}
  image:
    pullPolicy: {{ .Values.image.pullPolicy }}
    {{- with .Values.image.pullSecrets }}
    pullSecrets:
      {{- toYaml . | nindent 6 }}
    {{- end }}
  storage:
    size: 64Mi
    retention:
      whenDeleted: Delete
{{- end }}
