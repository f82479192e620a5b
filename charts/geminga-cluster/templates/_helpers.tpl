{{- define "cluster.labels" -}}
app.kubernetes.io/name: geminga-cluster
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end }}

{{/* Name of the GemingaCluster. Services and pods get theirs from it, so it must be good for both. */}}
{{- define "cluster.name" -}}
{{- .Values.fullnameOverride | default .Release.Name -}}
{{- end }}

{{/* A digest without a tag keeps the tag that it was installed with, because a newer chart does not change that image. */}}
{{- define "cluster.imageTag" -}}
{{- $tag := .Values.image.tag }}
{{- if and .Values.image.digest (not $tag) }}
{{- $live := include "cluster.live" (list . "GemingaCluster" (include "cluster.name" .)) | fromJson }}
{{- $pin := printf "@%s" .Values.image.digest }}
{{- $tag = dig "spec" "image" "" $live | regexFind (printf ":[^:/]+%s$" $pin) | trimPrefix ":" | trimSuffix $pin }}
{{- end }}
{{- $tag | default .Chart.AppVersion }}
{{- end }}

{{- define "cluster.image" -}}
{{ printf "%s:%s" .Values.image.repository (include "cluster.imageTag" .) }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
{{- end }}

{{/* Not empty for an image before 0.4.0. Defaults that it cannot use must not restart its pods. */}}
{{- define "cluster.hasOlderImage" -}}
{{- regexFind `^v?0\.[0-3]\.` (include "cluster.imageTag" .) -}}
{{- end }}

{{/* The address for clients inside Kubernetes. */}}
{{- define "cluster.address" -}}
http{{ if include "cluster.tls" . }}s{{ end }}://{{ include "cluster.name" . }}-broker.{{ .Release.Namespace }}.svc:8650
{{- end }}

{{- define "cluster.etcd.selector" -}}
app.kubernetes.io/name: geminga-cluster
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: etcd
{{- end }}

{{- define "cluster.etcd.endpoints" -}}
{{- if and .Values.etcd.bundled.enabled (include "cluster.tls" .) -}}
- https://{{ include "cluster.name" . }}-etcd.{{ .Release.Namespace }}.svc:2378
{{- else if .Values.etcd.bundled.enabled -}}
- http://{{ include "cluster.name" . }}-etcd.{{ .Release.Namespace }}.svc:2379
{{- else if include "cluster.etcdHa" . -}}
{{- include "cluster.etcdHa.urls" . | splitList "," | toYaml -}}
{{- else -}}
{{- toYaml .Values.etcd.endpoints -}}
{{- end -}}
{{- end }}

{{/* The client ports of the bundled etcd by their schemes, as YAML. It listens on both only while members move to or from TLS. */}}
{{- define "cluster.etcd.ports" -}}
http: {name: client, number: 2379}
https: {name: client-tls, number: 2378}
{{- end }}

{{/* The restricted Pod Security level, of a pod and of its container. */}}
{{- define "cluster.podSecurity" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
fsGroupChangePolicy: OnRootMismatch
seccompProfile: {type: RuntimeDefault}
{{- end }}
{{- define "cluster.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}

{{/* Of a pod; empty where there are none. */}}
{{- define "cluster.pullSecrets" -}}
{{- with .Values.image.pullSecrets -}}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Validation that the schema cannot express. Each error ends with the next step. */}}
{{- define "cluster.check" -}}
{{- $name := include "cluster.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) }}
{{- fail (printf "%q cannot be the name of a cluster, which has 1 to 40 characters of a-z, 0-9 and -, and begins with a letter: choose another release name, or --set fullnameOverride=NAME" $name) }}
{{- end }}
{{- range $pool, $_ := .Values.pools }}
{{- $full := printf "%s-%s" $name $pool }}
{{- if gt (len $full) 40 }}
{{- fail (printf "the pool's name %q has %d characters, at most 40 are possible: choose a shorter name in pools, a shorter release name, or --set fullnameOverride=NAME" $full (len $full)) }}
{{- end }}
{{- end }}
{{- $etcd := .Values.etcd }}
{{- if and $etcd.caSecret (not $etcd.endpoints) }}
{{- fail "etcd.caSecret verifies an etcd that you run: set etcd.endpoints, or leave etcd.caSecret empty" }}
{{- end }}
{{- if and $etcd.bundled.enabled $etcd.endpoints }}
{{- fail "etcd.endpoints and etcd.bundled.enabled are both set: keep one of them" }}
{{- end }}
{{- include "cluster.checkEtcd" . }}
{{- include "cluster.checkZones" . }}
{{- if not (or $etcd.bundled.enabled $etcd.endpoints (include "cluster.etcdHa" .)) }}
{{- fail "a cluster needs an etcd: --set 'etcd.endpoints={http://etcd.etcd.svc:2379}' with the address of yours, --set preset=production for one of three members, or --set etcd.bundled.enabled=true for one that is good for development only" }}
{{- end }}
{{- if and $etcd.bundled.enabled (eq .Values.preset "production") }}
{{- fail "the bundled etcd is for development: it has one member and no backup, and without it every message is lost. For a new cluster leave etcd.bundled.enabled off, and preset=production installs an etcd of three members. For a cluster that has data, --set preset=dev, or move it (docs/operate/kubernetes-etcd.md)" }}
{{- end }}
{{- if and $etcd.bundled.enabled (or $etcd.credentialsSecret $etcd.tlsSecret) }}
{{- fail "the bundled etcd has no users, and TLS as the cluster has it: leave etcd.credentialsSecret and etcd.tlsSecret empty, or set etcd.endpoints to an etcd that has them" }}
{{- end }}
{{- end }}

{{/* The values of a preset, as YAML. */}}
{{- define "cluster.preset" -}}
{{- if eq .Values.preset "production" }}
brokers:
  replicas: 3
  resources:
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 2Gi}
pool:
  replicas: 3
  storage: {size: 100Gi}
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 4Gi}
{{- else }}
brokers:
  replicas: 1
  autoCreateTopics: true
  resources:
    requests: {cpu: 50m, memory: 64Mi}
pool:
  replicas: 3
  storage: {size: 2Gi}
  resources:
    requests: {cpu: 50m, memory: 128Mi}
{{- end }}
{{- end }}
