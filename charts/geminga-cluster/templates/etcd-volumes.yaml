{{- /* The pod that expands etcd's claims. Takes the chart's context and the result of "cluster.etcd.volumes". */}}
{{- define "cluster.etcd.growPod" -}}
{{- $root := first . }}
{{- $volumes := last . -}}
metadata:
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: {{ $root.Release.Name }}
    app.kubernetes.io/component: etcd-grow
spec:
  restartPolicy: Never
  serviceAccountName: {{ $volumes.set }}-grow
  enableServiceLinks: false
  securityContext: {{- include "cluster.podSecurity" $root | nindent 4 }}
  {{- with include "cluster.pullSecrets" $root }}
  {{- nindent 2 . }}
  {{- end }}
  containers:
    - name: grow
      image: {{ include "cluster.image" $root | quote }}
      imagePullPolicy: {{ $root.Values.image.pullPolicy }}
      args:
        - kube
        - etcd
        - grow
        - --namespace={{ $root.Release.Namespace }}
        - --claims={{ keys $volumes.claims | sortAlpha | join "," }}
        - --size={{ $volumes.size }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        requests: {cpu: 10m, memory: 32Mi}
      securityContext: {{- include "cluster.containerSecurity" $root | nindent 8 }}
{{- end }}

{{- define "cluster/etcd-volumes" }}
{{- $volumes := include "cluster.etcd.volumes" . | default "{}" | fromJson }}
{{- if $volumes.grows }}
{{- $name := printf "%s-grow" $volumes.set }}
{{- $metadata := include "cluster.etcdHa.metadata" (list . $name) }}
{{- /* In jobs.podTemplate, the container of every Job is named certificates. */}}
{{- $over := (.Values.jobs).podTemplate | default dict | deepCopy }}
{{- range ($over.spec).containers }}
{{- if eq (toString .name) "certificates" }}{{ $_ := set . "name" "grow" }}{{ end }}
{{- end }}
{{- $pod := include "geminga.pod" (dict "root" . "base" (include "cluster.etcd.growPod" (list . $volumes)) "over" $over) }}
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules:
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: {{ keys $volumes.claims | sortAlpha | toJson }}
    verbs: [get, patch]
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $volumes.set }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
  {{- with include "cluster.etcdHa" . }}
  # A member with a new claim expands it before it joins.
  - {kind: ServiceAccount, name: {{ . }}, namespace: {{ $.Release.Namespace }}}
  {{- end }}
---
# A Job runs once and cannot be changed, so another spec or another claim gives another name.
apiVersion: batch/v1
kind: Job
{{ include "cluster.etcdHa.metadata" (list . (printf "%s-%s" $name (print $pod (toJson $volumes.claims) | sha256sum | trunc 8))) }}
spec:
  backoffLimit: 20
  template: {{- nindent 4 $pod }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/etcd-volumes") -}}
