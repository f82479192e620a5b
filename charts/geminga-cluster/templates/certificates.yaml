{{- /* The pod template of the Job. */}}
{{- define "cluster.certificates.pod" -}}
{{- $tls := include "cluster.tls" . | fromYaml }}
{{- $foreign := or .Values.tls.issuerRef .Values.tls.brokerSecret -}}
metadata:
  labels:
    {{- include "cluster.labels" . | nindent 4 }}
    app.kubernetes.io/component: certificates
spec:
  restartPolicy: Never
  serviceAccountName: {{ include "cluster.name" . }}-certificates
  enableServiceLinks: false
  securityContext: {{- include "cluster.podSecurity" . | nindent 4 }}
  {{- with include "cluster.pullSecrets" . }}
  {{- nindent 2 . }}
  {{- end }}
  containers:
    - name: certificates
      image: {{ include "cluster.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
      securityContext: {{- include "cluster.containerSecurity" . | nindent 8 }}
      args:
        - kube
        - certificates
        - {{ $tls.caConfigMap }}
        - --namespace={{ .Release.Namespace }}
        {{- if not .Values.tls.issuerRef }}
        {{- range $secret, $names := include "cluster.certificates" . | fromYaml }}
        - {{ printf "--issue=%s=%s" $secret (join "," $names) | quote }}
        {{- end }}
        {{- end }}
  {{- if $foreign }}
        - --publish=/etc/geminga/ca/ca.crt
      volumeMounts:
        - {name: ca, mountPath: /etc/geminga/ca, readOnly: true}
  # The kubelet waits for the Secret, and shows nothing else of it.
  volumes:
    - name: ca
      secret:
        secretName: {{ quote $tls.brokerSecret }}
        items: [{key: ca.crt, path: ca.crt}]
  {{- end }}
{{- end }}

{{- /* The spec of the Job. */}}
{{- define "cluster.certificates.job" -}}
template: {{- include "geminga.pod" (dict "root" . "base" (include "cluster.certificates.pod" .) "over" (.Values.jobs).podTemplate) | nindent 2 }}
{{- end }}

{{- define "cluster/certificates" }}
{{- if include "cluster.tls" . }}
{{- $cluster := include "cluster.name" . }}
{{- $name := printf "%s-certificates" $cluster }}
{{- $job := include "cluster.certificates.job" . }}
{{- $secrets := include "cluster.certificates" . | fromYaml | keys | sortAlpha }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $cluster }}-ca]
    verbs: [get, create, patch]
  {{- if and $secrets (not .Values.tls.issuerRef) }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $cluster }}-ca, {{ join ", " $secrets }}]
    verbs: [get, create, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
---
# No hook: one before the release would wait for the release's Certificates, and one after it, under --wait, for a cluster that
# waits for it. A Job cannot be changed, so another spec has another name.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ sha256sum $job | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
spec:
  backoffLimit: 20
  {{- nindent 2 $job }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
spec:
  schedule: "@daily"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      {{- nindent 6 $job }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/certificates") -}}
