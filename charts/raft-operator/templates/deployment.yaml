apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "raft-operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "raft-operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      {{- include "raft-operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- mustMergeOverwrite (dict) (.Values.podLabels | default dict) (include "raft-operator.podLabels" . | fromYaml) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "raft-operator.name" . }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      # The operator releases the Lease before it exits.
      terminationGracePeriodSeconds: 10
      securityContext:
        {{- include "raft-operator.podSecurity" . | nindent 8 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: operator
          image: {{ include "raft-operator.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - --leader-elect
            {{- with .Values.watchNamespaces }}
            - --watch-namespaces={{ join "," . }}
            {{- end }}
            - "--http-listen=[::]:8080"
            - --default-node-image={{ include "raft-operator.nodeImage" . }}
            - --default-replicator-image={{ include "raft-operator.replicatorImage" . }}
            - --certificates={{ not (empty (include "raft-operator.hasCertificates" .)) }}
            - --log-format={{ .Values.log.format }}
          env:
            # NetworkPolicies of RaftClusters allow connections from this namespace.
            - name: POD_NAMESPACE
              valueFrom:
                # The default apiVersion is given, too: server-side apply compares this map as a whole.
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.namespace
            - name: RUST_LOG
              value: {{ .Values.log.level | quote }}
          ports:
            - name: http
              containerPort: 8080
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "raft-operator.containerSecurity" . | nindent 12 }}
      # Replicas run on different hosts if possible.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              {{- include "raft-operator.selector" . | nindent 14 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # By default, a pod stays on a failed Kubernetes node for five minutes, and no status follows its cluster meanwhile.
      tolerations:
        {{- $given := list }}
        {{- range .Values.tolerations }}
        {{- $given = append $given .key }}
        - {{ toYaml . | indent 10 | trim }}
        {{- end }}
        {{- range tuple "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" }}
        {{- if not (has . $given) }}
        - key: {{ . }}
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 5
        {{- end }}
        {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
