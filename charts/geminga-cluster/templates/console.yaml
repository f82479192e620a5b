{{- define "cluster/console" }}
{{- if include "cluster.routesConsole" . }}
{{- $cluster := include "cluster.name" . }}
{{- $name := printf "%s-console" $cluster }}
{{- $tls := include "cluster.tls" . | fromYaml }}
{{- $scheme := $tls | empty | ternary "http" "https" }}
{{- $hostnames := .Values.console.hostnames }}
{{- if not $hostnames }}
{{- fail "brokers answer browsers only under names that they know: --set 'console.hostnames={geminga.example}'" }}
{{- end }}
# The brokers' own Service declares gRPC or TCP, and a proxy chooses its protocol by that.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
  {{- with .Values.console.serviceAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    geminga.io/cluster: {{ $cluster }}
    app.kubernetes.io/component: broker
  ports:
    - {name: {{ $scheme }}, port: 8650, targetPort: grpc, protocol: TCP, appProtocol: {{ $scheme }}}
{{- with .Values.console.ingress }}
{{- if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
  {{- $annotations := .annotations | default dict | deepCopy }}
  {{- if $tls }}{{ $_ := merge $annotations (dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS") }}{{ end }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- /* Browsers send tokens. Without a Secret the controller uses a certificate of its own. */}}
  {{- if or $tls .tlsSecret }}
  tls:
    - hosts: {{ toJson $hostnames }}
      {{- with .tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  {{- end }}
  rules:
    {{- range $hostnames }}
    - host: {{ quote . }}
      http:
        paths:
          {{- range $path, $type := dict "/" "Exact" "/console" "Prefix" "/v1" "Prefix" }}
          - path: {{ $path }}
            pathType: {{ $type }}
            backend:
              service: {name: {{ $name }}, port: {name: {{ $scheme }}}}
          {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- with .Values.console.httpRoute }}
{{- if .parentRefs }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs: {{- include "cluster.parentRefs" (deepCopy .parentRefs) | nindent 4 }}
  hostnames: {{ toJson $hostnames }}
  rules:
    - matches:
        - path: {type: Exact, value: /}
        - path: {type: PathPrefix, value: /console}
        - path: {type: PathPrefix, value: /v1}
      backendRefs:
        - {group: "", kind: Service, name: {{ $name }}, port: 8650, weight: 1}
{{- if $tls }}
{{- $version := "v1" }}
{{- range list "v1alpha3" "v1" }}
{{- if $.Capabilities.APIVersions.Has (printf "gateway.networking.k8s.io/%s/BackendTLSPolicy" .) }}{{ $version = . }}{{ end }}
{{- end }}
---
apiVersion: gateway.networking.k8s.io/{{ $version }}
kind: BackendTLSPolicy
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
spec:
  targetRefs:
    - {group: "", kind: Service, name: {{ $name }}}
  validation:
    hostname: {{ $cluster }}-broker.{{ $.Release.Namespace }}.svc
    caCertificateRefs:
      - {group: "", kind: ConfigMap, name: {{ $tls.caConfigMap }}}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/console") -}}
