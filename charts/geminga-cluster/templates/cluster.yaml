{{- include "cluster.check" . }}
{{- include "cluster.checkSecurity" . }}
{{- include "cluster.checkListeners" . }}
{{- $preset := include "cluster.preset" . | fromYaml }}
{{- $name := include "cluster.name" . }}
apiVersion: geminga.io/v1alpha1
kind: GemingaCluster
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
spec:
  image: {{ include "cluster.image" . | quote }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  etcd:
    endpoints: {{- include "cluster.etcd.endpoints" . | nindent 6 }}
    prefix: {{ .Values.etcd.prefix | quote }}
    {{- with .Values.etcd.credentialsSecret }}
    credentialsSecret: {{ . }}
    {{- end }}
    {{- with .Values.etcd.tlsSecret }}
    tlsSecret: {{ . }}
    {{- end }}
    {{- if and .Values.etcd.bundled.enabled (include "cluster.tls" .) }}
    tlsSecret: {{ $name }}-etcd-tls
    {{- end }}
  {{- with include "cluster.tls" . }}
  tls: {{- nindent 4 . }}
  {{- end }}
  {{- with include "cluster.auth" . }}
  auth: {{- nindent 4 . }}
  {{- end }}
  brokers: {{- mergeOverwrite $preset.brokers .Values.brokers | toYaml | nindent 4 }}
  {{- with .Values.ledgers }}
  ledgers: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with include "cluster.listeners.spec" . }}
  {{- nindent 2 . }}
  {{- end }}
  {{- with .Values.featureLevelMax }}
  featureLevelMax: {{ int . }}
  {{- end }}
  {{- with .Values.tiering }}
  tiering: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.backup }}
  backup: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.policies }}
  policies: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- range $pool, $fields := .Values.pools }}
---
apiVersion: geminga.io/v1alpha1
kind: BookiePool
metadata:
  name: {{ $name }}-{{ $pool }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
spec:
  cluster: {{ $name }}
  {{- mergeOverwrite (deepCopy $preset.pool) $fields | toYaml | nindent 2 }}
{{- end }}
