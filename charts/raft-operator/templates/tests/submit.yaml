{{- if include "raft-operator.isConnected" . }}
{{- $host := printf "%s.%s.svc" (include "raft-operator.testCluster" .) (include "raft-operator.testNamespace" .) }}
{{- $raftctl := dict "image" (include "raft-operator.nodeImage" .) "imagePullPolicy" .Values.image.pullPolicy }}
{{- $hasToken := include "raft-operator.testHasToken" . }}
{{- if $hasToken }}
{{- $variables := list (dict "name" "RAFTCTL_CACERT" "value" "/access/ca.crt") (dict "name" "RAFTCTL_TOKEN_FILE" "value" "/access/token") }}
{{- $mounts := list (dict "name" "access" "mountPath" "/access" "readOnly" true) }}
{{- $raftctl = merge $raftctl (dict "env" $variables "volumeMounts" $mounts) }}
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  # The same name as the RaftCluster: `helm test --logs` reads the logs of a pod with the name of each hook.
  name: {{ include "raft-operator.testCluster" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: raft-operator-test
    app.kubernetes.io/instance: {{ .Release.Name }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "1"
    # The pod and its log stay until the next test.
    helm.sh/hook-delete-policy: before-hook-creation
    # Helm waits for the end of the pod. Only as a native sidecar does the proxy of a mesh end with it, and start before its first container.
    sidecar.istio.io/nativeSidecar: "true"
    config.beta.linkerd.io/proxy-enable-native-sidecar: "true"
    config.alpha.linkerd.io/proxy-enable-native-sidecar: "true"
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {{- include "raft-operator.podSecurity" . | nindent 4 }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if $hasToken }}
  volumes:
    - name: access
      projected:
        sources:
          - configMap: {name: {{ include "raft-operator.testCluster" . }}-ca}
          - serviceAccountToken:
              path: token
              audience: raftlog.io/{{ .Release.Namespace }}/{{ include "raft-operator.testCluster" . }}
  {{- end }}
  initContainers:
    - name: wait
      {{- toYaml $raftctl | nindent 6 }}
      command: [/raftctl, --endpoints, "{{ $host }}:5001", health, --wait, --timeout, 4m]
      securityContext:
        {{- include "raft-operator.containerSecurity" . | nindent 8 }}
  containers:
    - name: submit
      {{- toYaml $raftctl | nindent 6 }}
      command: [/raftctl, --endpoints, "{{ $host }}:5001", submit, "helm test of {{ .Release.Name }}"]
      securityContext:
        {{- include "raft-operator.containerSecurity" . | nindent 8 }}
{{- end }}
