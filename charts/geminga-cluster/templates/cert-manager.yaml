{{- define "cluster/cert-manager" }}
{{- if and (include "cluster.tls" .) (.Values.tls).issuerRef }}
{{- range $secret, $names := include "cluster.certificates" . | fromYaml }}
{{- $fields := dict }}
{{- range $names }}
{{- $field := contains "://" . | ternary "uris" (regexMatch "^[0-9.]+$|:" . | ternary "ipAddresses" "dnsNames") }}
{{- $_ := set $fields $field (append (get $fields $field | default list) .) }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $secret }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
spec:
  secretName: {{ $secret }}
  commonName: {{ $secret }}
  issuerRef: {{- toYaml $.Values.tls.issuerRef | nindent 4 }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  {{- toYaml $fields | nindent 2 }}
{{- end }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/cert-manager") -}}
