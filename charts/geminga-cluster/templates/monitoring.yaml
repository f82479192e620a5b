{{- define "cluster/monitoring" }}
{{- if .Values.podMonitor.enabled }}
{{- $name := include "cluster.name" . }}
{{- $tls := include "cluster.tls" . | fromYaml }}
{{- $auth := include "cluster.auth" . | fromYaml }}
{{- /* Brokers and bookies differ in their certificates' names, and only brokers are shown the token. */}}
{{- range $component := empty (or $tls $auth) | ternary (list "") (list "broker" "bookie") }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ list $name $component | compact | join "-" }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "cluster.labels" $ | nindent 4 }}
    {{- with $.Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      geminga.io/cluster: {{ $name }}
      {{- with $component }}
      app.kubernetes.io/component: {{ . }}
      {{- end }}
  podMetricsEndpoints:
    - port: health
      interval: {{ $.Values.podMonitor.interval }}
      {{- /* Labels that alerts and dashboards select by. A pod's name is clearer and more stable than its address. */}}
      relabelings:
        - {action: replace, targetLabel: geminga_cluster, replacement: {{ $.Release.Namespace }}/{{ $name }}}
        - {action: replace, targetLabel: geminga_role, sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- if $tls }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}-{{ $component }}.{{ $.Release.Namespace }}.svc
        ca:
          configMap: {name: {{ $tls.caConfigMap }}, key: ca.crt}
      {{- end }}
      {{- if and (eq $component "broker") (eq (get $auth "mode") "on") }}
      authorization:
        credentials: {name: {{ $name }}-metrics, key: token}
      {{- end }}
{{- end }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/monitoring") -}}
