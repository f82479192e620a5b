{{- define "operator/rbac" }}
{{- if has (include "operator.name" .) (append (.Values.connectionAccounts | default list) "geminga-cluster-admin") }}
{{- fail "tokens of the operator's own account go to no server: take it out of connectionAccounts, or --set fullnameOverride=NAME" }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "operator.labels" . | nindent 4 }}
---
{{- $secrets := dig "enabled" true (.Values.secrets | default dict) }}
{{- $all := eq .Values.watchNamespace "*" }}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if $all }}ClusterRole{{ else }}Role{{ end }}
metadata:
  name: {{ include "operator.name" . }}
  {{- if not $all }}
  namespace: {{ include "operator.watched" . }}
  {{- end }}
  labels: {{- include "operator.labels" . | nindent 4 }}
rules:
  # Custom resources. The operator never writes a spec: it changes only status and, on most kinds, finalizers.
  - apiGroups: [geminga.io]
    resources: [gemingaclusters, bookiepools, gemingaconnections, mirrors, schemas, tenants, topicnamespaces, topics, subscriptions, grants, principals, gemingaaccesses]
    verbs: [get, list, watch]
  - apiGroups: [geminga.io]
    resources: [tenants, topicnamespaces, topics, subscriptions, grants, principals]
    verbs: [patch]
  - apiGroups: [geminga.io]
    resources: [amqppolicies, amqpexchanges, amqpqueues, amqpbindings]
    verbs: [get, list, watch, patch]
  - apiGroups: [geminga.io]
    resources:
      - gemingaclusters/status
      - bookiepools/status
      - gemingaconnections/status
      - mirrors/status
      - schemas/status
      - tenants/status
      - topicnamespaces/status
      - topics/status
      - subscriptions/status
      - grants/status
      - principals/status
      - gemingaaccesses/status
      - amqppolicies/status
      - amqpexchanges/status
      - amqpqueues/status
      - amqpbindings/status
    verbs: [patch]
  # To own what it makes, where the API server asks for that.
  - apiGroups: [geminga.io]
    resources: [gemingaclusters/finalizers, bookiepools/finalizers]
    verbs: [update]
  # Objects that the operator creates.
  - apiGroups: [apps]
    resources: [deployments, statefulsets]
    verbs: [get, list, watch, create, patch]
  # A claim template cannot be changed: the StatefulSet is made anew around its pods.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [delete]
  # Those of listeners go when they leave the spec.
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch]
  # One bookie at a time is replaced. An annotation lets the bookie of a lost disk start on an empty volume.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, patch, delete]
  # Volume claims are expanded, and deleted after a drain or on request for a lost disk.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch, patch, delete]
  {{- if not $all }}
  # These rights are deleted with the namespace, so the operator removes its finalizers when that begins.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  {{- end }}
  {{- if $secrets }}
  # A cluster's encryption key.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  {{- end }}
  # The CA by which it knows a server.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get]
  # At a server it acts as an account of the object's namespace: this one, which it makes, or a connection's.
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames: [geminga-cluster-admin]
    verbs: [get, create, patch]
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [geminga-cluster-admin{{ range .Values.connectionAccounts }}, {{ quote . }}{{ end }}]
    verbs: [create]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if $all }}ClusterRoleBinding{{ else }}RoleBinding{{ end }}
metadata:
  name: {{ include "operator.name" . }}
  {{- if not $all }}
  namespace: {{ include "operator.watched" . }}
  {{- end }}
  labels: {{- include "operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ if $all }}ClusterRole{{ else }}Role{{ end }}
  name: {{ include "operator.name" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "operator.name" . }}
    namespace: {{ .Release.Namespace }}
---
# Of several operators the one with the Lease works.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "operator.name" . }}-lease
  namespace: {{ include "operator.leaseNamespace" . }}
  labels: {{- include "operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [geminga-operator]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "operator.name" . }}-lease
  namespace: {{ include "operator.leaseNamespace" . }}
  labels: {{- include "operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "operator.name" . }}-lease
subjects:
  - kind: ServiceAccount
    name: {{ include "operator.name" . }}
    namespace: {{ .Release.Namespace }}
{{- if $secrets }}
{{- range (.Values.secrets).namespaces | default (list (include "operator.leaseNamespace" .)) }}
---
# The Secrets of Principals and Mirrors. This is never a ClusterRole.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "operator.name" $ }}-secrets
  namespace: {{ quote . }}
  labels: {{- include "operator.labels" $ | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "operator.name" $ }}-secrets
  namespace: {{ quote . }}
  labels: {{- include "operator.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "operator.name" $ }}-secrets
subjects:
  - kind: ServiceAccount
    name: {{ include "operator.name" $ }}
    namespace: {{ $.Release.Namespace }}
{{- end }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/rbac") -}}
