{{/* The protocols beside gRPC, with their usual ports. A new protocol needs a row here. */}}
{{- define "cluster.protocols" -}}
kafka: {title: Kafka, port: 9092, hasNamespace: true}
pulsar: {title: Pulsar, port: 6650, prefersFront: true}
amqp: {title: AMQP, port: 5672, hasNamespace: true, advertisesNothing: true, hasManagement: true}
rocketmq: {title: RocketMQ, port: 9876, prefersFront: true, isAlwaysFront: true, sendsNoServerName: true}
{{- end }}

{{/* Merges two spellings of the same values, as YAML, and fails if a field differs. Takes: old name, old values, new name, new values. */}}
{{- define "cluster.bothSpellings" -}}
{{- $old := index . 1 | default dict }}
{{- $new := index . 3 | default dict }}
{{- range $field, $value := $new }}
{{- if and (hasKey $old $field) (ne (toJson $value) (toJson (get $old $field))) }}
{{- fail (printf "%s.%s and %s.%s are two spellings of one value, and they differ: remove one" (index $ 0) $field (index $ 2) $field) }}
{{- end }}
{{- end }}
{{- merge (deepCopy $new) $old | toYaml }}
{{- end }}

{{/*
The listeners beside gRPC that are on, by protocol, as YAML. Each has its `title`, its `port`, the `path` of its values, and the `spec`
for the GemingaCluster.
*/}}
{{- define "cluster.listeners" -}}
{{- $on := dict }}
{{- range $protocol, $row := include "cluster.protocols" . | fromYaml }}
{{- $path := printf "listeners.%s" $protocol }}
{{- $listed := get ($.Values.listeners | default dict) $protocol }}
{{- $values := include "cluster.bothSpellings" (list $protocol (get $.Values $protocol) $path $listed) | fromYaml }}
{{- if and $listed (not (hasKey $values "enabled")) }}
{{- fail (printf "%s has values, but the listener is off: --set %s.enabled=true, or false to keep it off" $path $path) }}
{{- end }}
{{- if $values.enabled }}
{{- /* With TLS, owners needs names of pods that only CoreDNS has. The released spelling keeps its default. */}}
{{- $isFront := or (hasKey $row "prefersFront") (and (not (empty (include "cluster.tls" $))) (empty (get $.Values $protocol))) }}
{{- $spec := dict }}
{{- if not $row.advertisesNothing }}
{{- $_ := set $spec "addressing" (ternary "front" "owners" $isFront) }}
{{- else if or $values.addressing $values.advertise }}
{{- fail (printf "%s clients stay at the address that they dial: remove addressing and advertise from %s, and add that name to tls.hosts" $row.title $path) }}
{{- end }}
{{- if and $row.isAlwaysFront (ne ($values.addressing | default "front") "front") }}
{{- fail (printf "%s clients use one address for all brokers: remove %s.addressing" $row.title $path) }}
{{- end }}
{{- if $row.hasNamespace }}
{{- $_ := set $spec "namespace" "public/default" }}
{{- else if $values.namespace }}
{{- fail (printf "%s clients name the namespace of each topic: remove %s.namespace" $row.title $path) }}
{{- end }}
{{- range $field, $value := omit $values "enabled" }}
{{- if $value }}{{ $_ := set $spec $field $value }}{{ end }}
{{- end }}
{{- /* A Service that is reached from outside gets another port only on request. */}}
{{- if hasKey $values "management" }}
{{- if not $row.hasManagement }}{{ fail (printf "only AMQP has a management port: remove %s.management" $path) }}{{ end }}
{{- $_ := set $spec "management" $values.management }}
{{- else if and $row.hasManagement (eq (($spec.service).type | default "ClusterIP") "ClusterIP") (not (include "cluster.hasOlderImage" $)) }}
{{- $_ := set $spec "management" true }}
{{- end }}
{{- $_ := set $on $protocol (dict "title" $row.title "port" ($spec.port | default $row.port) "usualPort" $row.port "sendsNoServerName" $row.sendsNoServerName "path" (ternary $protocol $path (empty $listed)) "spec" $spec) }}
{{- end }}
{{- end }}
{{- toYaml $on }}
{{- end }}

{{/* The listeners' fields of the GemingaCluster, as YAML. They keep the spelling of the values, so that old values need no new CRDs. */}}
{{- define "cluster.listeners.spec" -}}
{{- $fields := dict }}
{{- $listed := dict }}
{{- $grpc := ((.Values.listeners).grpc).service }}
{{- with include "cluster.bothSpellings" (list "service" .Values.service "listeners.grpc.service" $grpc) | fromYaml }}
{{- if $grpc }}{{ $_ := set $listed "grpc" (dict "service" .) }}{{ else }}{{ $_ := set $fields "service" . }}{{ end }}
{{- end }}
{{- range $protocol, $listener := include "cluster.listeners" . | fromYaml }}
{{- $_ := set (ternary $fields $listed (eq $listener.path $protocol)) $protocol $listener.spec }}
{{- end }}
{{- with $listed }}{{ $_ := set $fields "listeners" . }}{{ end }}
{{- with $fields }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* The host names that the listeners' clients verify, as a list in YAML: the bootstrap Service, the advertised addresses and the routes. */}}
{{- define "cluster.listeners.hosts" -}}
{{- $name := include "cluster.name" . }}
{{- $ns := .Release.Namespace }}
{{- range $protocol, $listener := include "cluster.listeners" . | fromYaml }}
- {{ $name }}-{{ $protocol }}.{{ $ns }}.svc
- {{ $name }}-{{ $protocol }}.{{ $ns }}.svc.{{ include "cluster.domain" $ }}
- {{ $name }}-{{ $protocol }}.{{ $ns }}
- {{ $name }}-{{ $protocol }}
{{- /* Also with front: while a rolling update changes the addressing, old and new brokers have the same certificate. */}}
- "*.{{ $name }}-broker-pods.{{ $ns }}.svc"
{{- with $listener.spec.advertise }}
- {{ include "cluster.host" . | quote }}
{{- end }}
{{- end }}
{{- range .Values.routes }}
{{- range .hostnames }}
- {{ quote . }}
{{- end }}
{{- end }}
{{- end }}

{{/* Each error ends with the next step. */}}
{{- define "cluster.checkListeners" -}}
{{- $ports := dict }}
{{- range $protocol, $listener := include "cluster.listeners" . | fromYaml }}
{{- $path := $listener.path }}
{{- if has (int $listener.port) (list 8650 8651) }}
{{- fail (printf "brokers use 8650 for gRPC and 8651 for metrics: choose another port, such as --set %s.port=%v" $path $listener.usualPort) }}
{{- end }}
{{- with get $ports (toString $listener.port) }}
{{- fail (printf "the listeners %s and %s both have port %v: choose another with --set %s.port=PORT" . $protocol $listener.port $path) }}
{{- end }}
{{- $_ := set $ports (toString $listener.port) $protocol }}
{{- with $listener.spec }}
{{- if and .addressing (not (has .addressing (list "owners" "front"))) }}
{{- fail (printf "%q is not an addressing mode: --set %s.addressing=owners for clients inside Kubernetes, or --set %s.addressing=front for one address" .addressing $path $path) }}
{{- end }}
{{- if and .advertise (ne .addressing "front") }}
{{- fail (printf "%s.advertise is one address for all brokers: --set %s.addressing=front, or leave %s.advertise empty" $path $path $path) }}
{{- end }}
{{- with .advertise }}
{{- if not (and (regexMatch `^([A-Za-z0-9][-.A-Za-z0-9]{0,252}|\[[0-9A-Fa-f:.]+\]):[1-9][0-9]{0,4}$` .) (le (splitList ":" . | last | atoi) 65535)) }}
{{- fail (printf "%q is not an address for %s clients: --set %s.advertise=HOST:PORT, such as %s.example:%v" . $listener.title $path $protocol $listener.usualPort) }}
{{- end }}
{{- end }}
{{- if and .namespace (not (regexMatch "^[A-Za-z0-9._~-]{1,200}/[A-Za-z0-9._~-]{1,200}$" (toString .namespace))) }}
{{- fail (printf "%q is not a Geminga namespace: --set %s.namespace=TENANT/NAMESPACE, such as public/default" .namespace $path) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
