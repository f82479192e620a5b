{{- /*
The configuration of a member. etcd reads it from a file, because no argument can depend on an init container's result. It has no
cluster token, so an etcd that is founded again keeps its cluster id, and running brokers accept it for a restore.
*/}}
{{- define "cluster.etcdHa.config" -}}
{{- $name := include "cluster.etcdHa" . }}
{{- $service := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $peers := list }}
{{- range $member, $host := include "cluster.etcdHa.hosts" . | fromYaml }}
{{- $peers = append $peers (printf "%s=https://%s:2380" $member $host) }}
{{- end }}
name: $(POD_NAME)
data-dir: /data/etcd
listen-client-urls: https://0.0.0.0:2379
# On a TLS port that it shares with HTTP, gRPC can starve watches under load.
listen-client-http-urls: https://127.0.0.1:2382
listen-peer-urls: https://0.0.0.0:2380
listen-metrics-urls: http://0.0.0.0:2381
advertise-client-urls: https://$(POD_NAME).{{ $service }}:2379
initial-advertise-peer-urls: https://$(POD_NAME).{{ $service }}:2380
initial-cluster: {{ join "," $peers }}
quota-backend-bytes: {{ int64 .Values.etcd.production.quotaBytes }}
auto-compaction-mode: periodic
auto-compaction-retention: 10m
{{ `feature-gates` }}: InitialCorruptCheck=true,CompactHashCheck=true
enable-grpc-gateway: false
client-transport-security: &tls
  cert-file: /etc/geminga/etcd-tls/tls.crt
  key-file: /etc/geminga/etcd-tls/tls.key
  trusted-ca-file: /etc/geminga/etcd-tls/ca.crt
  client-cert-auth: true
peer-transport-security:
  <<: *tls
  # Only the members' certificate has this name. It replaces the check of a peer's address against DNS, which lags behind new pods.
  allowed-hostname: [{{ $service }}]
  skip-client-san-verification: true
{{- end }}

{{- define "cluster.etcdHa.pod" -}}
{{- $name := include "cluster.etcdHa" . }}
{{- $image := .Values.etcd.bundled.image -}}
metadata:
  labels: {{- include "cluster.etcd.selector" . | nindent 4 }}
spec:
  serviceAccountName: {{ $name }}
  enableServiceLinks: false
  securityContext: {{- include "cluster.podSecurity" . | nindent 4 }}
  {{- with include "cluster.pullSecrets" . }}
  {{- nindent 2 . }}
  {{- end }}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "cluster.etcd.selector" . | nindent 14 }}
    {{- with .Values.zones }}
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions:
              - {key: topology.kubernetes.io/zone, operator: In, values: {{ toJson . }}}
    {{- end }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      {{- if .Values.zones }}
      whenUnsatisfiable: DoNotSchedule
      minDomains: 3
      {{- else }}
      whenUnsatisfiable: ScheduleAnyway
      {{- end }}
      labelSelector:
        matchLabels: {{- include "cluster.etcd.selector" . | nindent 10 }}
  initContainers:
    - name: prepare
      image: {{ include "cluster.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        - kube
        - etcd
        - prepare
        - --namespace={{ .Release.Namespace }}
        - --volumes={{ $name }}-volumes
        - --members={{ include "cluster.etcdHa.urls" . }}
        - --etcd-tls=/etc/geminga/etcd-tls
        - {{ printf "--etcd-config=%s" (include "cluster.etcdHa.config" . | fromYaml | toJson) | squote }}
      env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        requests: {cpu: 10m, memory: 32Mi}
      securityContext: {{- include "cluster.containerSecurity" . | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tls, mountPath: /etc/geminga/etcd-tls, readOnly: true}
  containers:
    - name: etcd
      image: {{ printf "%s:%s" $image.repository $image.tag | quote }}
      imagePullPolicy: {{ $image.pullPolicy }}
      command: [etcd]
      args: [--config-file=/data/etcd/member/config.json]
      # For `kubectl exec POD -- etcdctl`.
      env:
        - {name: ETCDCTL_ENDPOINTS, value: "https://127.0.0.1:2379"}
        - {name: ETCDCTL_CACERT, value: /etc/geminga/etcd-tls/ca.crt}
        - {name: ETCDCTL_CERT, value: /etc/geminga/etcd-tls/tls.crt}
        - {name: ETCDCTL_KEY, value: /etc/geminga/etcd-tls/tls.key}
      ports:
        - {name: client, containerPort: 2379, protocol: TCP}
        - {name: peer, containerPort: 2380, protocol: TCP}
        - {name: health, containerPort: 2381, protocol: TCP}
      startupProbe:
        httpGet: {path: /livez, port: health}
        periodSeconds: 2
        failureThreshold: 300
      # Needs a quorum, so a rolling update and the disruption budget wait for a member that has caught up.
      readinessProbe:
        httpGet: {path: /readyz, port: health}
        periodSeconds: 5
        timeoutSeconds: 5
      # Needs no quorum, and outlasts a defragmentation.
      livenessProbe:
        httpGet: {path: /livez, port: health}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 18
      resources: {{- toYaml .Values.etcd.production.resources | nindent 8 }}
      securityContext: {{- include "cluster.containerSecurity" . | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tls, mountPath: /etc/geminga/etcd-tls, readOnly: true}
  volumes:
    - name: tls
      secret: {secretName: {{ $name }}-member, defaultMode: 288} # 0440
{{- end }}

{{- /* The metadata of an object. Takes the chart's context and the object's name. */}}
{{- define "cluster.etcdHa.metadata" -}}
metadata:
  name: {{ last . }}
  namespace: {{ (first .).Release.Namespace }}
  labels:
    {{- include "cluster.labels" (first .) | nindent 4 }}
    app.kubernetes.io/component: etcd
{{- end }}

{{- /* A service account that may write some objects. Takes the chart's context, its name, and the objects' names by resource. */}}
{{- define "cluster.etcdHa.account" -}}
{{- $metadata := include "cluster.etcdHa.metadata" (initial .) -}}
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules:
  {{- range $resource, $names := last . }}
  - apiGroups: [""]
    resources: [{{ $resource }}]
    resourceNames: [{{ join ", " $names }}]
    verbs: [get, create, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ index . 1 }}}
subjects:
  - {kind: ServiceAccount, name: {{ index . 1 }}, namespace: {{ (first .).Release.Namespace }}}
{{- end }}

{{- define "cluster/etcd-ha/members" }}
{{- with $name := include "cluster.etcdHa" . }}
{{- $values := $.Values.etcd.production }}
{{- $metadata := include "cluster.etcdHa.metadata" (list $ $name) }}
{{- $pod := include "geminga.pod" (dict "root" $ "base" (include "cluster.etcdHa.pod" $) "over" $.Values.etcd.podTemplate) }}
{{- $volumes := include "cluster.etcd.volumes" $ | fromJson }}
{{- $hash := sha256sum $pod | trunc 16 }}
{{- include "cluster.etcdHa.checkRestart" (list $ $name $hash) }}
{{ include "cluster.etcdHa.account" (list $ $name (dict "configmaps" (list (printf "%s-volumes" $name)))) }}
---
apiVersion: v1
kind: Service
{{ $metadata }}
spec:
  clusterIP: None
  # Members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- include "cluster.etcd.selector" $ | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client, protocol: TCP, appProtocol: tcp}
    - {name: peer, port: 2380, targetPort: peer, protocol: TCP, appProtocol: tcp}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ $metadata }}
spec:
  minAvailable: 2
  selector:
    matchLabels: {{- include "cluster.etcd.selector" $ | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ $metadata }}
  annotations:
    geminga.io/pod-hash: {{ quote $hash }}
    {{- if $volumes.grows }}
    geminga.io/volume-size: {{ quote $volumes.size }}
    {{- end }}
spec:
  replicas: 3
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "cluster.etcd.selector" $ | nindent 6 }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  template: {{- nindent 4 $pod }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.storage.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $volumes.template }}
{{- if $.Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ $metadata }}
spec:
  podSelector:
    matchLabels: {{- include "cluster.etcd.selector" $ | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 2379, protocol: TCP}
      from:
        - podSelector:
            matchLabels: {geminga.io/cluster: {{ include "cluster.name" $ }}}
        - podSelector:
            matchLabels: {app.kubernetes.io/instance: {{ $.Release.Name }}, app.kubernetes.io/component: etcd-jobs}
    - ports:
        - {port: 2379, protocol: TCP}
        - {port: 2380, protocol: TCP}
      from:
        - podSelector:
            matchLabels: {{- include "cluster.etcd.selector" $ | nindent 14 }}
    - ports:
        - {port: 2381, protocol: TCP}
{{- end }}
{{- if $.Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ $metadata }}
    {{- with $.Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "cluster.etcd.selector" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: health
      interval: {{ $.Values.podMonitor.interval }}
      relabelings:
        - {action: replace, targetLabel: geminga_cluster, replacement: {{ $.Release.Namespace }}/{{ include "cluster.name" $ }}}
        - {action: replace, targetLabel: geminga_role, replacement: etcd}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/etcd-ha/members") -}}
