{{- define "cluster/cluster" }}
{{- include "cluster.check" . }}
{{- include "cluster.checkSecurity" . }}
{{- include "cluster.checkListeners" . }}
{{- include "cluster.checkExposure" . }}
{{- $preset := include "cluster.preset" . | fromYaml }}
{{- $name := include "cluster.name" . }}
{{- with .Values.zones }}{{ $_ := set $preset.brokers "zones" . }}{{ end }}
apiVersion: geminga.io/v1alpha1
kind: GemingaCluster
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
spec:
  image: {{ include "cluster.image" . | quote }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  {{- if kindIs "bool" .Values.openshift }}
  openshift: {{ .Values.openshift }}
  {{- end }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  etcd:
    endpoints: {{- include "cluster.etcd.endpoints" . | nindent 6 }}
    prefix: {{ .Values.etcd.prefix | quote }}
    {{- with .Values.etcd.credentialsSecret }}
    credentialsSecret: {{ . }}
    {{- end }}
    {{- with .Values.etcd.caSecret }}
    caSecret: {{ . }}
    {{- end }}
    {{- with .Values.etcd.tlsSecret }}
    tlsSecret: {{ . }}
    {{- end }}
    {{- if and .Values.etcd.bundled.enabled (include "cluster.tls" .) }}
    tlsSecret: {{ $name }}-etcd-tls
    {{- end }}
    {{- with include "cluster.etcdHa" . }}
    tlsSecret: {{ . }}-client
    {{- end }}
  {{- with include "cluster.tls" . }}
  tls: {{- nindent 4 . }}
  {{- end }}
  {{- with include "cluster.auth" . }}
  auth: {{- nindent 4 . }}
  {{- end }}
  {{- if .Values.stopped }}
  stopped: true
  {{- end }}
  {{- $allowed := dict }}
  {{- range $namespace, $allowance := .Values.clientNamespaces }}
  {{- if $allowance }}{{ $_ := set $allowed $namespace $allowance }}{{ end }}
  {{- end }}
  {{- with $allowed }}
  clientNamespaces: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- $brokers := include "cluster.brokerValues" . | fromYaml }}
  brokers: {{- include "cluster.role" (dict "root" . "kind" "GemingaCluster" "name" $name "preset" $preset.brokers "values" $brokers) | nindent 4 }}
  {{- if include "cluster.ownOpenServices" . }}
  exposeWithoutAuthentication: {{ .Values.exposeWithoutAuthentication | default false }}
  {{- end }}
  {{- with .Values.ipFamilies }}
  ipFamilies: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.ledgers }}
  ledgers: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with include "cluster.listeners.spec" . }}
  {{- nindent 2 . }}
  {{- end }}
  {{- with .Values.maintenance }}
  maintenance:
    evictUnderReplicated: {{ .evictUnderReplicated | default false }}
    {{- if hasKey . "finalizeUpgradeAfterMs" }}
    finalizeUpgradeAfterMs: {{ int64 .finalizeUpgradeAfterMs }}
    {{- end }}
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
{{- range $pool, $fields := include "cluster.poolsWithZones" . | fromYaml }}
---
apiVersion: geminga.io/v1alpha1
kind: BookiePool
metadata:
  name: {{ $name }}-{{ $pool }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
spec:
  cluster: {{ $name }}
  {{- $ofPreset := include "cluster.poolPreset" (list $ $pool) | fromYaml }}
  {{- include "cluster.role" (dict "root" $ "kind" "BookiePool" "name" (printf "%s-%s" $name $pool) "preset" $ofPreset "values" $fields) | nindent 2 }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/cluster") -}}
