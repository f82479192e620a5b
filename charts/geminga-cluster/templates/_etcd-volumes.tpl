{{/*
The volumes of the chart's etcd, as JSON; empty if the release has none. Refuses a change that they cannot follow.

Kubernetes forbids changing a claim template. So it keeps its first size in every revision, which lets `helm rollback` work, and the
claims are expanded one by one.

  set       the StatefulSet's name
  size      the size in the values
  template  the size in the claim template
  claims    the uid of each claim by its name; empty if it does not exist
  grows     whether a claim is smaller than `size`, or a new one would be
*/}}
{{- define "cluster.etcd.volumes" -}}
{{- $ha := include "cluster.etcdHa" . }}
{{- $kind := empty $ha | ternary "bundled" "production" }}
{{- with and (or $ha .Values.etcd.bundled.enabled) (get .Values.etcd $kind) }}
{{- $value := printf "etcd.%s.storage" $kind }}
{{- $set := $ha | default (printf "%s-etcd" (include "cluster.name" $)) }}
{{- $size := .storage.size }}
{{- $bytes := include "cluster.quantity" $size | float64 }}
{{- $template := $size }}
{{- $before := $size }}
{{- $class := .storage.storageClass | default "" }}
{{- with lookup "apps/v1" "StatefulSet" $.Release.Namespace $set }}
{{- $spec := (first .spec.volumeClaimTemplates).spec }}
{{- $first := $spec.resources.requests.storage }}
{{- $firstBytes := include "cluster.quantity" $first | float64 }}
{{- if ne $class ($spec.storageClassName | default "") }}
{{- fail (printf "etcd's volumes cannot change their storage class: set %s.storageClass back to %q, or see docs/operate/kubernetes-etcd.md" $value ($spec.storageClassName | default "")) }}
{{- end }}
{{- $before = dig "metadata" "annotations" "geminga.io/volume-size" $first . }}
{{- if lt $bytes $firstBytes }}
{{- fail (printf "etcd's volumes cannot shrink to %s: set %s.size to %s or more" $size $value $before) }}
{{- else if gt $bytes $firstBytes }}
{{- $template = $first }}
{{- end }}
{{- end }}
{{- $grows := ne $template $size }}
{{- $beforeBytes := include "cluster.quantity" $before | float64 }}
{{- $claims := dict }}
{{- range until (empty $ha | ternary 1 3) }}
{{- $name := printf "data-%s-%d" $set . }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $name }}
{{- $_ := set $claims $name (dig "metadata" "uid" "" $claim) }}
{{- $has := dig "spec" "resources" "requests" "storage" $size $claim }}
{{- $hasBytes := include "cluster.quantity" $has | float64 }}
{{- if lt $hasBytes $bytes }}
{{- $grows = true }}
{{- /* An upgrade that leaves the size alone is never refused for it. The Job reports what is missing. */}}
{{- if gt $bytes $beforeBytes }}
{{- include "cluster.etcd.checkExpansion" (dict "root" $ "claim" $claim "value" $value) }}
{{- end }}
{{- else if and (gt $hasBytes $bytes) (lt $bytes $beforeBytes) }}
{{- fail (printf "etcd's volumes cannot shrink to %s: set %s.size to %s or more" $size $value $has) }}
{{- end }}
{{- end }}
{{- dict "set" $set "size" $size "template" $template "claims" $claims "grows" $grows | toJson }}
{{- end }}
{{- end }}

{{/* Refuses to expand a `claim` that cannot be expanded. Also takes `root`, and the `value` that has its size. */}}
{{- define "cluster.etcd.checkExpansion" -}}
{{- $name := .claim.metadata.name }}
{{- $back := printf "set %s.size to %s" .value .claim.spec.resources.requests.storage }}
{{- $class := .claim.spec.storageClassName }}
{{- if not $class }}
{{- fail (printf "the claim %s has no storage class, so it cannot be expanded: %s" $name $back) }}
{{- else if not (lookup "storage.k8s.io/v1" "StorageClass" "" $class).allowVolumeExpansion }}
{{- fail (printf "the storage class %s cannot expand the claim %s: give the class allowVolumeExpansion if its driver supports that, or %s" $class $name $back) }}
{{- else if regexMatch `^v?0\.[0-4]\.` (include "cluster.imageTag" .root) }}
{{- fail (printf "an image before 0.5.0 cannot expand the claim %s: upgrade image.tag, or %s" $name $back) }}
{{- end }}
{{- end }}
