{{- define "operator/networkpolicy" }}
{{- if .Values.networkPolicy.enabled }}
# Nobody needs to reach the operator but the kubelet's probes and whoever reads its metrics.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "operator.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 8651, protocol: TCP}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/networkpolicy") -}}
