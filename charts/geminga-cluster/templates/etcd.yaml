{{- define "cluster.etcd.pod" -}}
{{- $etcd := .Values.etcd.bundled }}
{{- $name := printf "%s-etcd" (include "cluster.name" .) }}
{{- $ports := include "cluster.etcd.ports" . | fromYaml }}
{{- $internal := get (include "cluster.tls" . | fromYaml) "internal" }}
{{- $urls := list }}
{{- range $scheme, $port := $ports }}
{{- if ne $internal (eq $scheme "http" | ternary "require" "") }}
{{- $urls = append $urls (printf "%s://0.0.0.0:%v" $scheme $port.number) }}
{{- end }}
{{- end }}
metadata:
  labels: {{- include "cluster.etcd.selector" . | nindent 4 }}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 30
  securityContext: {{- include "cluster.podSecurity" . | nindent 4 }}
  {{- with include "cluster.pullSecrets" . }}
  {{- nindent 2 . }}
  {{- end }}
  containers:
    - name: etcd
      image: {{ printf "%s:%s" $etcd.image.repository $etcd.image.tag | quote }}
      imagePullPolicy: {{ $etcd.image.pullPolicy }}
      command: [etcd]
      env:
        # While pods still use the other port, the operator adds its URL in this annotation.
        - name: ALSO_LISTEN
          valueFrom:
            fieldRef: {apiVersion: v1, fieldPath: "metadata.annotations['geminga.io/also-listen']"}
      args:
        - --name={{ $name }}
        - --data-dir=/data/etcd
        - --listen-client-urls={{ join "," $urls }}$(ALSO_LISTEN)
        - --advertise-client-urls={{ include "cluster.etcd.endpoints" . | trimPrefix "- " }}
        # These files are read only for an https URL.
        - --cert-file=/etc/geminga/tls/tls.crt
        - --key-file=/etc/geminga/tls/tls.key
        - --trusted-ca-file=/etc/geminga/tls/ca.crt
        - --client-cert-auth
        # Brokers and bookies show this same certificate. The CA may have issued others.
        - --client-cert-allowed-hostname={{ $name }}.{{ .Release.Namespace }}.svc
        {{- if $internal }}
        - --enable-grpc-gateway=false
        {{- end }}
        # There are no other members.
        - --listen-peer-urls=http://127.0.0.1:2380
        - --initial-advertise-peer-urls=http://127.0.0.1:2380
        - --initial-cluster={{ $name }}=http://127.0.0.1:2380
        # Health and metrics, apart from what clients may do.
        - --listen-metrics-urls=http://0.0.0.0:2381
        - --quota-backend-bytes={{ int64 $etcd.quotaBytes }}
        - --auto-compaction-mode=periodic
        - --auto-compaction-retention=10m
      ports:
        {{- range $ports }}
        - {name: {{ .name }}, containerPort: {{ .number }}, protocol: TCP}
        {{- end }}
        - {name: health, containerPort: 2381, protocol: TCP}
      # It answers once its log is read, which may take a while.
      startupProbe:
        httpGet: {path: /livez, port: health}
        periodSeconds: 2
        failureThreshold: 150
      readinessProbe:
        httpGet: {path: /readyz, port: health}
        periodSeconds: 5
        timeoutSeconds: 5
      livenessProbe:
        httpGet: {path: /livez, port: health}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      resources: {{- toYaml $etcd.resources | nindent 8 }}
      securityContext: {{- include "cluster.containerSecurity" . | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tls, mountPath: /etc/geminga/tls, readOnly: true}
  volumes:
    - name: tls
      secret: {secretName: {{ $name }}-tls, defaultMode: 288{{ if not $internal }}, optional: true{{ end }}} # 0440
{{- end }}

{{- define "cluster/etcd" }}
{{- if .Values.etcd.bundled.enabled }}
{{- $etcd := .Values.etcd.bundled }}
{{- $name := printf "%s-etcd" (include "cluster.name" .) }}
{{- $ports := include "cluster.etcd.ports" . | fromYaml }}
{{- $volumes := include "cluster.etcd.volumes" . | fromJson }}
# For development only: one member, no backup.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "cluster.labels" . | nindent 4 }}
    app.kubernetes.io/component: etcd
spec:
  clusterIP: None
  {{- /* Leases run out while the name of a restarted etcd waits for its probes. */}}
  publishNotReadyAddresses: true
  selector: {{- include "cluster.etcd.selector" . | nindent 4 }}
  ports:
    {{- range $ports }}
    - {name: {{ .name }}, port: {{ .number }}, targetPort: {{ .name }}, protocol: TCP}
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "cluster.labels" . | nindent 4 }}
    app.kubernetes.io/component: etcd
  {{- if $volumes.grows }}
  annotations:
    geminga.io/volume-size: {{ quote $volumes.size }}
  {{- end }}
spec:
  replicas: 1
  serviceName: {{ $name }}
  selector:
    matchLabels: {{- include "cluster.etcd.selector" . | nindent 6 }}
  # Without it every message is lost: it stays until somebody deletes it by hand.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  template: {{- include "geminga.pod" (dict "root" . "base" (include "cluster.etcd.pod" .) "over" .Values.etcd.podTemplate) | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $etcd.storage.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $volumes.template }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/etcd") -}}
