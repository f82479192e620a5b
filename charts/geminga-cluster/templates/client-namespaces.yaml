{{- define "cluster/client-namespaces" }}
{{- $namespaces := list }}
{{- range $namespace, $allowance := .Values.clientNamespaces }}
{{- if $allowance }}{{ $namespaces = append $namespaces $namespace }}{{ end }}
{{- end }}
{{- if $namespaces }}
{{- $name := printf "geminga:%s:%s" .Release.Namespace (include "cluster.name" .) }}
{{- $account := dict "kind" "ServiceAccount" "name" ((.Values.operator).serviceAccount | default "geminga-operator") }}
{{- $_ := set $account "namespace" ((.Values.operator).namespace | default (.Values.networkPolicy).operatorNamespace | default .Release.Namespace) }}
{{- range $namespaces }}
# The operator reads each GemingaAccess, and writes its status and its Secret.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ quote $name }}
  namespace: {{ quote . }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
rules:
  - apiGroups: [geminga.io]
    resources: [gemingaaccesses]
    verbs: [get, list, watch]
  - apiGroups: [geminga.io]
    resources: [gemingaaccesses/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, update]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ quote $name }}
  namespace: {{ quote . }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ quote $name }}
subjects: {{- list $account | toYaml | nindent 2 }}
---
{{- end }}
# A Role is deleted with its namespace. This lets the operator see that deletion, and revoke the namespace's credentials.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $name }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: {{ toJson $namespaces }}
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $name }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ quote $name }}
subjects: {{- list $account | toYaml | nindent 2 }}
---
# Whoever has Kubernetes' role edit or admin in a namespace may declare a GemingaAccess there.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ printf "%s:edit" $name | quote }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [geminga.io]
    resources: [gemingaaccesses]
    verbs: [get, list, watch, create, update, patch, delete]
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/client-namespaces") -}}
