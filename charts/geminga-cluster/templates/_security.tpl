{{/* spec.tls of the GemingaCluster, as YAML; empty without TLS. */}}
{{- define "cluster.tls" -}}
{{- $name := include "cluster.name" . }}
{{- $tls := .Values.tls | default dict }}
{{- with $tls.internal | default (ternary "require" "" (not (empty .Values.secure))) -}}
internal: {{ . }}
clients: {{ $tls.clients | default . }}
brokerSecret: {{ $tls.brokerSecret | default (printf "%s-broker-tls" $name) | quote }}
bookieSecret: {{ $tls.bookieSecret | default (printf "%s-bookie-tls" $name) | quote }}
caConfigMap: {{ $name }}-ca
{{- with $tls.clientCaSecret }}
clientCaSecret: {{ quote . }}
{{- end }}
{{- with $tls.publicSecret }}
publicSecret: {{ quote . }}
{{- end }}
{{- end }}
{{- end }}

{{/* spec.auth, as YAML; empty if authentication is off. */}}
{{- define "cluster.auth" -}}
{{- if or .Values.secure .Values.auth }}
{{- $auth := .Values.auth | default dict | deepCopy }}
{{- if not (or (hasKey $auth "encryptionKeySecret") (include "cluster.hasOlderImage" .)) }}
{{- $_ := set $auth "encryptionKeySecret" (printf "%s-encryption" (include "cluster.name" .)) }}
{{- end }}
{{- /* A bare `on` is true in YAML. */}}
{{- set $auth "mode" ($auth.mode | default "on" | toString | replace "true" "on") | toYaml }}
{{- end }}
{{- end }}

{{/* The certificates that the release has to bring, as YAML: their names by their Secrets. */}}
{{- define "cluster.certificates" -}}
{{- $name := include "cluster.name" . }}
{{- $ns := .Release.Namespace }}
{{- if not .Values.tls.brokerSecret }}
{{ $name }}-broker-tls:
  - geminga://{{ $name }}.{{ $ns }}/broker
  - {{ $name }}-broker.{{ $ns }}.svc
  - {{ $name }}-broker.{{ $ns }}.svc.{{ include "cluster.domain" . }}
  - {{ $name }}-broker.{{ $ns }}
  - {{ $name }}-broker
  {{- range concat (.Values.tls.hosts | default list) (include "cluster.listeners.hosts" . | fromYamlArray) | uniq }}
  - {{ quote . }}
  {{- end }}
{{ $name }}-bookie-tls:
  - geminga://{{ $name }}.{{ $ns }}/bookie
  - {{ $name }}-bookie.{{ $ns }}.svc
{{- end }}
{{- if .Values.etcd.bundled.enabled }}
{{ $name }}-etcd-tls:
  - {{ $name }}-etcd.{{ $ns }}.svc
  - 127.0.0.1
{{- end }}
{{- end }}

{{/* Values that look secure and would not be. */}}
{{- define "cluster.checkSecurity" -}}
{{- $tls := .Values.tls | default dict }}
{{- if and (not (include "cluster.tls" .)) (compact (values $tls)) }}
{{- fail "values of tls are set, but TLS is off: --set secure=true, or --set tls.internal=prefer for a cluster that runs" }}
{{- end }}
{{- if and .Values.secure (not .Values.tls) }}
{{- fail "the values of tls are missing: upgrade with --reset-then-reuse-values" }}
{{- end }}
{{- if and .Values.secure (or (has "prefer" (list $tls.internal $tls.clients)) (ne (include "cluster.auth" . | fromYaml).mode "on")) }}
{{- fail "secure is set, but other values let everybody in: --set tls.internal=require,tls.clients=require,auth.mode=on" }}
{{- end }}
{{- if ne (empty $tls.brokerSecret) (empty $tls.bookieSecret) }}
{{- fail "tls.brokerSecret and tls.bookieSecret are of one CA: set both, or neither" }}
{{- end }}
{{- if and $tls.brokerSecret (or $tls.issuerRef $tls.hosts) }}
{{- fail "your own certificates are taken as they are: leave tls.issuerRef and tls.hosts empty" }}
{{- end }}
{{- if and .Values.auth (not .Values.secure) (not (.Values.auth).mode) }}
{{- fail "values of auth are set, but no mode: --set secure=true, or --set auth.mode=observe for a cluster that runs" }}
{{- end }}
{{- end }}
