{{- define "cluster.check.pod" -}}
{{- $tls := include "cluster.tls" . | fromYaml }}
{{- $auth := include "cluster.auth" . | fromYaml }}
metadata:
  name: {{ include "cluster.name" . }}-check
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "cluster.labels" . | nindent 4 }}
    app.kubernetes.io/component: check
  annotations:
    helm.sh/hook: test
    # One that failed stays, for its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  {{- if $auth }}
  # The operator makes it, and it needs no grant.
  serviceAccountName: geminga-cluster-admin
  {{- end }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext: {{- include "cluster.podSecurity" . | nindent 4 }}
  {{- with include "cluster.pullSecrets" . }}
  {{- nindent 2 . }}
  {{- end }}
  containers:
    - name: check
      image: {{ include "cluster.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [cluster, check, --timeout, 2m]
      env:
        - name: GEMINGA_SERVER
          value: {{ include "cluster.address" . }}
        {{- if $tls }}
        - {name: GEMINGA_CA_FILE, value: /etc/geminga/client/ca.crt}
        {{- end }}
        {{- if $auth }}
        - {name: GEMINGA_TOKEN_FILE, value: /etc/geminga/client/token}
        {{- end }}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
      securityContext: {{- include "cluster.containerSecurity" . | nindent 8 }}
  {{- if or $tls $auth }}
      volumeMounts:
        - {name: client, mountPath: /etc/geminga/client, readOnly: true}
  volumes:
    - name: client
      projected:
        sources:
          {{- if $tls }}
          - configMap: {name: {{ $tls.caConfigMap }}}
          {{- end }}
          {{- if $auth }}
          - serviceAccountToken: {path: token, audience: {{ $auth.audience | default "geminga" | quote }}, expirationSeconds: 600}
          {{- end }}
  {{- end }}
{{- end }}
{{- define "cluster/tests/check" }}
# `helm test`: publishes, consumes and accepts through the Service, and waits for a cluster that still starts.
apiVersion: v1
kind: Pod
{{ include "geminga.pod" (dict "root" . "base" (include "cluster.check.pod" .) "over" (.Values.tests).podTemplate) }}
{{ end }}
{{- include "geminga.objects" (list . "cluster/tests/check") -}}
