{{- define "operator/alerts" }}
{{- /* The parentheses are for `--reuse-values` of a release whose chart had no such key. */}}
{{- if (.Values.prometheusRule).enabled }}
{{- /* The Prometheus operator names a PodMonitor's job NAMESPACE/NAME. */}}
{{- $job := printf "%s/%s" .Release.Namespace (include "operator.name" .) }}
{{- $rules := .Files.Get "monitoring/alerts.yaml" | replace `job="geminga-operator"` (printf "job=%q" $job) | fromYaml }}
{{- /* An AlertmanagerConfig gets only the alerts that have its namespace. A stalled object's alert has the object's. */}}
{{- range $rules.groups }}
{{- range .rules }}
{{- $_ := set .labels "job" $job }}
{{- if ne .alert "GemingaObjectStalled" }}
{{- $_ := set .labels "namespace" $.Release.Namespace }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "operator.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- toYaml $rules | nindent 2 }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/alerts") -}}
