{{- /*
The pod that issues and renews etcd's certificates, and that also defragments if `hourly` is set. etcd has a CA of its own: it
reads its CA only when it starts, so it must not depend on the values of `tls`.
*/}}
{{- define "cluster.etcdHa.jobPod" -}}
{{- $root := .root }}
{{- $name := include "cluster.etcdHa" $root }}
{{- $ns := $root.Release.Namespace }}
{{- $hosts := include "cluster.etcdHa.hosts" $root | fromYaml | values | sortAlpha }}
{{- $commands := dict "certificates" (list "certificates" (printf "%s-ca" $name) (printf "--namespace=%s" $ns)
  (printf "--issue=%s-member=%s.%s.svc,%s,127.0.0.1" $name $name $ns (join "," $hosts))
  (printf "--issue=%s-client=%s-client.%s.svc" $name $name $ns)) }}
{{- if .hourly }}
{{- $_ := set $commands "defragment" (list "etcd" "defragment" "--etcd-tls=/etc/geminga/etcd-tls" (printf "--members=%s" (include "cluster.etcdHa.urls" $root))) }}
{{- end -}}
metadata:
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: {{ $root.Release.Name }}
    app.kubernetes.io/component: etcd-jobs
spec:
  restartPolicy: Never
  serviceAccountName: {{ $name }}-job
  enableServiceLinks: false
  securityContext: {{- include "cluster.podSecurity" $root | nindent 4 }}
  {{- with include "cluster.pullSecrets" $root }}
  {{- nindent 2 . }}
  {{- end }}
  containers:
    {{- range $container, $args := $commands }}
    - name: {{ $container }}
      image: {{ include "cluster.image" $root | quote }}
      imagePullPolicy: {{ $root.Values.image.pullPolicy }}
      args: {{- prepend $args "kube" | toYaml | nindent 8 }}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
      securityContext: {{- include "cluster.containerSecurity" $root | nindent 8 }}
    {{- end }}
  {{- if .hourly }}
      volumeMounts:
        - {name: tls, mountPath: /etc/geminga/etcd-tls, readOnly: true}
  volumes:
    # Optional, so that the other container can issue a deleted Secret again.
    - name: tls
      secret: {secretName: {{ $name }}-client, optional: true, defaultMode: 288} # 0440
  {{- end }}
{{- end }}

{{- define "cluster/etcd-ha/certificates" }}
{{- with $name := include "cluster.etcdHa" . }}
{{- $over := ($.Values.jobs).podTemplate }}
{{- $once := include "geminga.pod" (dict "root" $ "base" (include "cluster.etcdHa.jobPod" (dict "root" $)) "over" $over) }}
{{- $hourly := include "geminga.pod" (dict "root" $ "base" (include "cluster.etcdHa.jobPod" (dict "root" $ "hourly" true)) "over" $over) }}
{{- $ca := printf "%s-ca" $name }}
{{- $written := dict "configmaps" (list $ca) "secrets" (list $ca (printf "%s-member" $name) (printf "%s-client" $name)) }}
{{ include "cluster.etcdHa.account" (list $ (printf "%s-job" $name) $written) }}
---
# A Job cannot be changed, so another spec has another name.
apiVersion: batch/v1
kind: Job
{{ include "cluster.etcdHa.metadata" (list $ (printf "%s-tls-%s" $name (sha256sum $once | trunc 8))) }}
spec:
  backoffLimit: 20
  template: {{- nindent 4 $once }}
---
apiVersion: batch/v1
kind: CronJob
{{ include "cluster.etcdHa.metadata" (list $ (printf "%s-job" $name)) }}
spec:
  schedule: "@hourly"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3000
      backoffLimit: 0
      template: {{- nindent 8 $hourly }}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/etcd-ha/certificates") -}}
