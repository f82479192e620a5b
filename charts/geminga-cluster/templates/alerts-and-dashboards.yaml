{{- define "cluster/alerts-and-dashboards" }}
{{- $name := include "cluster.name" . }}
{{- /* The label geminga_cluster, as the PodMonitor gives it. */}}
{{- $cluster := printf "%s/%s" .Release.Namespace $name }}
{{- /* The parentheses are for `--reuse-values` of a release whose chart had no such keys. */}}
{{- if (.Values.prometheusRule).enabled }}
{{- $rules := .Files.Get "monitoring/alerts.yaml" | replace `geminga_cluster=~".*"` (printf "geminga_cluster=%q" $cluster) | fromYaml }}
{{- /* An AlertmanagerConfig gets only the alerts that have its namespace. */}}
{{- range $rules.groups }}
{{- range .rules }}
{{- if .alert }}
{{- $_ := set .labels "namespace" $.Release.Namespace }}
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "cluster.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- toYaml $rules | nindent 2 }}
{{- end }}
{{- if (.Values.dashboards).enabled }}
{{- /* One Grafana takes the dashboards of all releases: each has files, uids, titles and a tag of its own. */}}
{{- $own := sha256sum $cluster | trunc 8 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboards
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "cluster.labels" . | nindent 4 }}
    {{- with .Values.dashboards.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.dashboards.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{- range $path, $_ := .Files.Glob "monitoring/dashboards/*.json" }}
  {{- $board := $.Files.Get $path | mustFromJson }}
  {{- $tag := printf "geminga-%s" $own }}
  {{- $_ := set $board "uid" (printf "%s-%s" $board.uid $own) }}
  {{- $_ := set $board "title" (printf "%s (%s)" $board.title $cluster) }}
  {{- $_ := set $board "tags" (append $board.tags $tag) }}
  {{- range $board.links }}
  {{- $_ := set . "tags" (list $tag) }}
  {{- end }}
  {{- range $board.templating.list }}
  {{- if eq .name "cluster" }}
  {{- $_ := set . "current" (dict "text" $cluster "value" $cluster) }}
  {{- end }}
  {{- end }}
  {{ $board.uid }}.json: {{ toJson $board | quote }}
  {{- end }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/alerts-and-dashboards") -}}
