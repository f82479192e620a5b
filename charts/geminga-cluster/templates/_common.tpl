{{/* `commonLabels` and `commonAnnotations`. Both charts have this same file. */}}

{{/*
Prints the objects of a named template, with the common labels and annotations. Takes the chart's context and the template's name.
Every file with objects ends with this. Pods get theirs in "geminga.pod", because the names of Jobs depend on their pods.
*/}}
{{- define "geminga.objects" -}}
{{- $root := first . }}
{{- $text := include (last .) $root }}
{{- if or $root.Values.commonLabels $root.Values.commonAnnotations }}
{{- range regexSplit "(?m)^---$" $text -1 }}
{{- with $object := fromYaml . }}
{{- with .Error }}{{ fail (printf "%s is not valid YAML: %s" $root.Template.Name .) }}{{ end }}
{{- include "geminga.common" (dict "root" $root "to" $object) }}
{{- if eq .kind "CronJob" }}
{{- include "geminga.common" (dict "root" $root "to" .spec.jobTemplate) }}
{{- end }}
{{- with get (dict "GemingaCluster" (.spec).brokers "BookiePool" .spec) .kind }}
{{- $_ := set . "podTemplate" (.podTemplate | default dict) }}
{{- include "geminga.common" (dict "root" $root "to" .podTemplate "reserved" `^geminga\.io/|^app\.kubernetes\.io/(name|instance|component|managed-by)$`) }}
{{- end }}
---
{{ toYaml $object }}
{{ end }}
{{- end }}
{{- else }}
{{- $text }}
{{- end }}
{{- end }}

{{/* Adds to the metadata of `to` the common keys that it lacks, except those that match `reserved`. Also takes `root`. Prints nothing. */}}
{{- define "geminga.common" -}}
{{- $metadata := .to.metadata | default dict }}
{{- range $field, $common := dict "labels" .root.Values.commonLabels "annotations" .root.Values.commonAnnotations }}
{{- $own := get $metadata $field | default dict }}
{{- range $key, $value := $common }}
{{- $isReserved := and $.reserved (regexMatch $.reserved $key) }}
{{- if and (kindIs "string" $value) (kindIs "invalid" (index $own $key)) (not $isReserved) }}
{{- $_ := set $own $key $value }}
{{- $_ := set $metadata $field $own }}
{{- $_ := set $.to "metadata" $metadata }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
