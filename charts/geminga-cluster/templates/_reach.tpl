{{/* The DNS domain of the Kubernetes cluster. */}}
{{- define "cluster.domain" -}}
{{- .Values.clusterDomain | default "cluster.local" -}}
{{- end }}

{{/* The host of HOST:PORT, without the brackets of an IPv6 address. */}}
{{- define "cluster.host" -}}
{{- regexReplaceAll ":[0-9]+$" . "" | trimAll "[]" -}}
{{- end }}

{{/* The Gateway API routes by protocol, as YAML. Each has its values, and the `service` and `port` that it leads to. */}}
{{- define "cluster.routes" -}}
{{- $name := include "cluster.name" . }}
{{- $listeners := include "cluster.listeners" . | fromYaml }}
{{- $routes := .Values.routes | default dict | deepCopy }}
{{- range $protocol, $route := $routes }}
{{- $listener := get $listeners $protocol }}
{{- if eq $protocol "grpc" }}
{{- $_ := merge $route (dict "service" (printf "%s-broker" $name) "port" 8650) }}
{{- if and (include "cluster.tls" $) (not $route.hostnames) }}
{{- fail "a Gateway routes TLS by the name that clients ask for: --set 'routes.grpc.hostnames={geminga.example}'" }}
{{- end }}
{{- else if not $listener }}
{{- fail (printf "routes.%s has no listener: --set listeners.%s.enabled=true, or remove the route" $protocol $protocol) }}
{{- else if not $listener.spec.addressing }}
{{- $_ := merge $route (dict "service" (printf "%s-%s" $name $protocol) "port" $listener.port) }}
{{- if and (include "cluster.tls" $) (not $route.hostnames) }}
{{- fail (printf "a Gateway routes TLS by the name that clients ask for: --set 'routes.%s.hostnames={%s.example}'" $protocol $protocol) }}
{{- end }}
{{- else if not $listener.spec.advertise }}
{{- fail (printf "%s clients must be sent to the Gateway's address: --set %s.addressing=front,%s.advertise=HOST:PORT" $listener.title $listener.path $listener.path) }}
{{- else }}
{{- $hostnames := append ($route.hostnames | default list) (include "cluster.host" $listener.spec.advertise) | uniq }}
{{- if and (include "cluster.tls" $) (not $listener.sendsNoServerName) (regexMatch "^[0-9.]+$|:" (last $hostnames)) }}
{{- fail (printf "a Gateway routes TLS by name, not by address: --set %s.advertise=NAME:PORT" $listener.path) }}
{{- end }}
{{- $_ := mergeOverwrite $route (dict "service" (printf "%s-%s" $name $protocol) "port" $listener.port "hostnames" $hostnames "sendsNoServerName" $listener.sendsNoServerName) }}
{{- end }}
{{- end }}
{{- toYaml $routes }}
{{- end }}

{{/* A route's parentRefs, as YAML. Defaults inside lists are written out, or Argo CD would always report a difference. */}}
{{- define "cluster.parentRefs" -}}
{{- range . }}{{ $_ := set . "kind" (.kind | default "Gateway") }}{{ $_ := set . "group" (dig "group" "gateway.networking.k8s.io" .) }}{{ end }}
{{- toYaml . }}
{{- end }}

{{/* Not empty if the console has an Ingress or an HTTPRoute. */}}
{{- define "cluster.routesConsole" -}}
{{- if or ((.Values.console).ingress).enabled ((.Values.console).httpRoute).parentRefs }}true{{ end }}
{{- end }}

{{/* `brokers` of the values, as YAML. Browsers may use the names of the gRPC route and of the console. */}}
{{- define "cluster.brokerValues" -}}
{{- $brokers := deepCopy .Values.brokers }}
{{- with concat (((.Values.routes).grpc).hostnames | default list) ((.Values.console).hostnames | default list) }}
{{- $_ := set $brokers "httpHosts" (concat ($brokers.httpHosts | default list) . | uniq) }}
{{- end }}
{{- toYaml $brokers }}
{{- end }}

{{/*
The ways in from outside Kubernetes that need no authentication, as a list in YAML. Takes the spec of a GemingaCluster, in which a
listener has either spelling.
*/}}
{{- define "cluster.openServices" -}}
{{- if ne ((.auth).mode | default "open") "on" }}
{{- $listeners := merge (deepCopy (.listeners | default dict)) (dict "grpc" (pick . "service")) (pick . "kafka") }}
{{- range $protocol, $listener := $listeners }}
{{- if ne (($listener.service).type | default "ClusterIP") "ClusterIP" }}
- the {{ $listener.service.type }} Service for {{ $protocol }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* As "cluster.openServices", for the values. */}}
{{- define "cluster.ownOpenServices" -}}
{{- include "cluster.openServices" (set (include "cluster.listeners.spec" . | fromYaml) "auth" (include "cluster.auth" . | fromYaml)) }}
{{- end }}

{{/*
Refuses to open a cluster to the outside by accident. A Service that is already open stays so, and the notes warn of it. Where the
chart cannot see the cluster, as under Argo CD, the operator checks the Services.
*/}}
{{- define "cluster.checkExposure" -}}
{{- if not (or .Values.exposeWithoutAuthentication (eq (get (include "cluster.auth" . | fromYaml) "mode") "on")) }}
{{- $ways := list }}
{{- $services := include "cluster.ownOpenServices" . | fromYamlArray }}
{{- /* Without a name `lookup` returns a list, which is an object even if it has no items. */}}
{{- if and $services (include "cluster.live" (list . "GemingaCluster" "") | fromJson) }}
{{- $live := include "cluster.live" (list . "GemingaCluster" (include "cluster.name" .)) | fromJson }}
{{- $open := include "cluster.openServices" ($live.spec | default dict) | fromYamlArray }}
{{- range $services }}{{ if not (has . $open) }}{{ $ways = append $ways . }}{{ end }}{{ end }}
{{- end }}
{{- range $protocol, $_ := .Values.routes }}{{ $ways = append $ways (printf "routes.%s" $protocol) }}{{ end }}
{{- if include "cluster.routesConsole" . }}{{ $ways = append $ways "the console" }}{{ end }}
{{- if $ways }}
{{- fail (printf "this cluster has no authentication, so everybody who reaches %s may read, write and delete everything. For a new cluster, --set secure=true. If the network is trusted, --set exposeWithoutAuthentication=true" (join " or " $ways)) }}
{{- end }}
{{- end }}
{{- end }}
