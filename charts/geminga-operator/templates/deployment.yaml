{{- define "operator.pod" -}}
metadata:
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  serviceAccountName: {{ include "operator.name" . }}
  enableServiceLinks: false
  terminationGracePeriodSeconds: 20
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ . }}
    {{- end }}
  {{- end }}
  containers:
    - name: operator
      image: {{ include "operator.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [operator]
      env:
        - name: GEMINGA_OPERATOR_ID
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: GEMINGA_OPERATOR_NAMESPACE
          value: {{ include "operator.watched" . | quote }}
        - name: GEMINGA_OPERATOR_LEASE_NAMESPACE
          value: {{ include "operator.leaseNamespace" . }}
        - name: GEMINGA_OPERATOR_HEALTH_LISTEN
          value: {{ has "IPv6" (.Values.ipFamilies | default list) | ternary "'[::]:8651'" "0.0.0.0:8651" }}
        - name: GEMINGA_OPERATOR_RESYNC_MS
          value: {{ int64 .Values.resyncMs | quote }}
        - name: GEMINGA_LOG_FORMAT
          value: json
        - name: GEMINGA_LOG_LEVEL
          value: {{ .Values.logLevel | quote }}
      {{- if .Values.tlsSecret }}
        - {name: GEMINGA_TLS_CERT_FILE, value: /etc/geminga/tls/tls.crt}
        - {name: GEMINGA_TLS_KEY_FILE, value: /etc/geminga/tls/tls.key}
      volumeMounts:
        - {name: tls, mountPath: /etc/geminga/tls, readOnly: true}
      {{- end }}
      ports:
        - {name: health, containerPort: 8651, protocol: TCP}
      readinessProbe:
        httpGet: {path: /readyz, port: health}
        periodSeconds: 5
      livenessProbe:
        httpGet: {path: /livez, port: health}
        periodSeconds: 10
        failureThreshold: 6
      resources: {{- toYaml .Values.resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
  {{- with .Values.tlsSecret }}
  volumes:
    - name: tls
      secret: {secretName: {{ quote . }}}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- include "operator.selector" . | nindent 10 }}
{{- end -}}

{{- define "operator/deployment" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {{- include "operator.selector" . | nindent 6 }}
  template: {{- include "geminga.pod" (dict "root" . "base" (include "operator.pod" .) "over" .Values.podTemplate) | nindent 4 }}
{{- if gt (int .Values.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "operator.selector" . | nindent 6 }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/deployment") -}}
