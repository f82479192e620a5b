{{- define "cluster/autoscaler" }}
{{- /* The defaults are repeated, because `--reuse-values` leaves out those of values that are newer than the release. */}}
{{- $scaler := .Values.brokerAutoscaler | default dict }}
{{- if $scaler.enabled }}
{{- $least := $scaler.minReplicas | default 3 | int }}
{{- $most := $scaler.maxReplicas | default 10 | int }}
{{- if gt $least $most }}
{{- fail (printf "brokerAutoscaler.minReplicas is %d, above maxReplicas of %d: raise maxReplicas" $least $most) }}
{{- end }}
{{- if not (has (kindOf (.Values.brokers).replicas) (list "invalid" "string")) }}
{{- fail "with brokerAutoscaler, each upgrade would reset the brokers to brokers.replicas: --set brokers.replicas=external" }}
{{- end }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "cluster.name" . }}-broker
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
spec:
  scaleTargetRef:
    apiVersion: geminga.io/v1alpha1
    kind: GemingaCluster
    name: {{ include "cluster.name" . }}
  minReplicas: {{ $least }}
  maxReplicas: {{ $most }}
  metrics:
    - type: ContainerResource
      containerResource:
        name: cpu
        container: broker
        target:
          type: Utilization
          averageUtilization: {{ $scaler.cpuPercent | default 70 | int }}
  behavior:
    # The load evens out within ten minutes of a change.
    scaleDown:
      stabilizationWindowSeconds: 600
      policies:
        - {type: Pods, value: 1, periodSeconds: 600}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/autoscaler") -}}
