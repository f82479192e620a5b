{{- define "cluster/networkpolicy" }}
{{- if .Values.networkPolicy.enabled }}
{{- $name := include "cluster.name" . }}
# Brokers: clients, other brokers (who pass streams on), the operator and `helm test` on 8650.
# Health and metrics (8651) are open, to probes and metrics scrapers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-broker
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      geminga.io/cluster: {{ $name }}
      app.kubernetes.io/component: broker
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 8650, protocol: TCP}
        {{- range include "cluster.listeners" . | fromYaml }}
        - {port: {{ .port }}, protocol: TCP} # {{ .title }} clients
        {{- if .spec.management }}
        - {port: 15672, protocol: TCP} # RabbitMQ's management API
        {{- end }}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector:
            matchLabels:
              geminga.io/cluster: {{ $name }}
              app.kubernetes.io/component: broker
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: geminga-operator
          namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ $.Values.networkPolicy.operatorNamespace | default $.Release.Namespace }}
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: geminga-cluster
              app.kubernetes.io/instance: {{ $.Release.Name }}
              app.kubernetes.io/component: check
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - {port: 8651, protocol: TCP}
---
# Bookies: brokers, and bookies that copy, on 8660.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-bookie
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      geminga.io/cluster: {{ $name }}
      app.kubernetes.io/component: bookie
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 8660, protocol: TCP}
      from:
        - podSelector:
            matchLabels: {geminga.io/cluster: {{ $name }}}
    - ports:
        - {port: 8651, protocol: TCP}
{{- if .Values.etcd.bundled.enabled }}
---
# The bundled etcd: brokers and bookies on its client ports, probes on 2381.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-etcd
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "cluster.etcd.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        {{- range include "cluster.etcd.ports" . | fromYaml }}
        - {port: {{ .number }}, protocol: TCP}
        {{- end }}
      from:
        - podSelector:
            matchLabels: {geminga.io/cluster: {{ $name }}}
    - ports:
        - {port: 2381, protocol: TCP}
{{- end }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/networkpolicy") -}}
