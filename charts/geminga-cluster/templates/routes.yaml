{{- define "cluster/routes" }}
{{- /* The Gateway passes connections on as they are, so one kind of route serves gRPC, REST and every other protocol. */}}
{{- range $protocol, $route := include "cluster.routes" . | fromYaml }}
{{- $byName := and (include "cluster.tls" $) (not $route.sendsNoServerName) }}
{{- $kind := $byName | empty | ternary "TCPRoute" "TLSRoute" }}
{{- /* The newest version that Kubernetes serves. The default is for `helm template`. */}}
{{- $version := "v1" }}
{{- range list "v1alpha2" "v1alpha3" "v1" }}
{{- if $.Capabilities.APIVersions.Has (printf "gateway.networking.k8s.io/%s/%s" . $kind) }}{{ $version = . }}{{ end }}
{{- end }}
---
apiVersion: gateway.networking.k8s.io/{{ $version }}
kind: {{ $kind }}
metadata:
  name: {{ include "cluster.name" $ }}-{{ $protocol }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
  {{- with $route.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs: {{- include "cluster.parentRefs" $route.parentRefs | nindent 4 }}
  {{- if $byName }}
  hostnames: {{- toYaml $route.hostnames | nindent 4 }}
  {{- end }}
  rules:
    - backendRefs:
        - {group: "", kind: Service, name: {{ $route.service }}, port: {{ $route.port }}, weight: 1}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/routes") -}}
