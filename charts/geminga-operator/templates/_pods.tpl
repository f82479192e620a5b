{{/* Pod templates of the chart's own pods. Both charts have this same file. */}}

{{/*
A pod template as YAML. `root`: the chart's context. `base`: the chart's template, as YAML. `over`: the user's podTemplate.
OpenShift assigns user and group ids from the namespace's range, and refuses a pod that names others.
*/}}
{{- define "geminga.pod" -}}
{{- $openshift := toString .root.Values.openshift }}
{{- $assigned := or (eq $openshift "true") (and (ne $openshift "false") (.root.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}
{{- if or $assigned .over .root.Values.commonLabels .root.Values.commonAnnotations }}
{{- $pod := fromYaml .base }}
{{- if $assigned }}
{{- $_ := set $pod.spec "securityContext" (omit $pod.spec.securityContext "runAsUser" "runAsGroup" "fsGroup") }}
{{- end }}
{{- $labels := deepCopy (dig "metadata" "labels" dict $pod) }}
{{- include "geminga.merge" (list $pod (deepCopy (.over | default dict))) }}
{{- range $label, $value := $labels }}
{{- if ne (toString (get $pod.metadata.labels $label)) (toString $value) }}
{{- fail (printf "the chart sets the label %s: remove it from podTemplate" $label) }}
{{- end }}
{{- end }}
{{- include "geminga.common" (dict "root" .root "to" $pod "reserved" `^geminga\.io/`) }}
{{- toYaml $pod }}
{{- else }}
{{- trim .base }}
{{- end }}
{{- end }}

{{/* Merges the second map into the first, by the rules of operator/src/workloads/pod_template.rs. Prints nothing. */}}
{{- define "geminga.merge" -}}
{{- $base := first . }}
{{- $ids := dict "containers" "name" "initContainers" "name" "env" "name" "volumes" "name" "imagePullSecrets" "name" "volumeMounts" "mountPath" "ports" "containerPort" }}
{{- range $key, $over := last . }}
  {{- $old := get $base $key }}
  {{- $id := get $ids $key }}
  {{- if and (kindIs "map" $old) (kindIs "map" $over) }}
    {{- include "geminga.merge" (list $old $over) }}
  {{- else if and $id (kindIs "slice" $old) (kindIs "slice" $over) }}
    {{- range $item := $over }}
      {{- if not (and (kindIs "map" $item) (hasKey $item $id)) }}
        {{- fail (printf "an item of %s in podTemplate has no %s: add it" $key $id) }}
      {{- end }}
      {{- $items := list }}
      {{- $found := false }}
      {{- range $known := $old }}
        {{- $same := eq (toString (get $known $id)) (toString (get $item $id)) }}
        {{- $found = or $found $same }}
        {{- if and $same (has $key (list "containers" "initContainers")) }}
          {{- include "geminga.merge" (list $known $item) }}
          {{- $items = append $items $known }}
        {{- else }}
          {{- $items = append $items (ternary $item $known $same) }}
        {{- end }}
      {{- end }}
      {{- $old = ternary $items (append $items $item) $found }}
    {{- end }}
    {{- $_ := set $base $key $old }}
  {{- else if not (kindIs "invalid" $over) }}
    {{- $_ := set $base $key $over }}
  {{- end }}
{{- end }}
{{- end }}
