{{- /* Made by `cargo crds` from operator/src/crd. Do not edit. */}}
{{- define "operator/crds/mirrors" }}
{{- if .Values.crds.install }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: mirrors.geminga.io
spec:
  group: geminga.io
  names:
    categories:
    - geminga
    kind: Mirror
    plural: mirrors
    shortNames:
    - gmirror
    singular: mirror
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.state
      name: State
      type: string
    - jsonPath: .status.lagSeconds
      name: Lag
      type: integer
    - jsonPath: .status.standbyTopics
      name: Standby
      type: integer
    - jsonPath: .status.promotedTopics
      name: Promoted
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Reconciling")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          Copies topics into a Geminga cluster, at the same offsets. Deleting the object
          deletes nothing, and the copying goes on.
        properties:
          spec:
            description: >-
              A mirror. No field says which side is writable, because a sync could undo a
              promotion or a switch.
            properties:
              bytesPerSecond:
                description: "The bandwidth limit for all brokers together; absent: none."
                format: int64
                minimum: 1024.0
                nullable: true
                type: integer
              clusterRef:
                description: The cluster that gets the copy. It cannot be changed.
                properties:
                  kind:
                    default: GemingaCluster
                    description: GemingaCluster, or GemingaConnection for a cluster outside Kubernetes.
                    enum:
                    - GemingaCluster
                    - GemingaConnection
                    type: string
                  name:
                    description: Its name in the same namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
                x-kubernetes-validations:
                - message: it cannot move to another cluster
                  rule: self == oldSelf
              geminga:
                description: >-
                  Another Geminga cluster, which has a mirror that names this one. The cluster
                  that gets its mirror first is the standby.
                nullable: true
                properties:
                  caConfigMap:
                    description: "ConfigMap whose ca.crt has the other cluster's CAs; absent: the system's."
                    maxLength: 253
                    nullable: true
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                  credentialsSecret:
                    description: |-
                      Secret with token, or tls.crt and tls.key, of a principal with the role mirror in the other cluster. Its annotation
                      geminga.io/mirror must name this object.
                    maxLength: 253
                    nullable: true
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                  holdMs:
                    description: "The source keeps uncopied messages until they are this old, whatever its retention; absent: a day."
                    format: int64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  namespaces:
                    description: Each is tenant/namespace. They switch together, and cannot be changed.
                    items:
                      type: string
                    maxItems: 16
                    minItems: 1
                    type: array
                  roundMs:
                    description: "The pause between two copies of acks and settings; absent: 5,000."
                    format: int32
                    maximum: 60000.0
                    minimum: 10.0
                    nullable: true
                    type: integer
                  urls:
                    description: >-
                      The other cluster's own addresses, each a URL with http or https. They are
                      tried in turn.
                    items:
                      type: string
                    minItems: 1
                    type: array
                required:
                - namespaces
                - urls
                type: object
              kafka:
                description: A Kafka cluster to move in from.
                nullable: true
                properties:
                  bootstrapServers:
                    description: Each is HOST:PORT.
                    items:
                      type: string
                    minItems: 1
                    type: array
                  caConfigMap:
                    description: "ConfigMap whose ca.crt has the CAs of the source's brokers and schema registry; absent: the system's."
                    maxLength: 253
                    nullable: true
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                  credentialsSecret:
                    description: |-
                      Secret with any of username, password, tls.crt, tls.key, schema-registry-username and schema-registry-password. Its
                      annotation geminga.io/mirror must name this object.
                    maxLength: 253
                    nullable: true
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                  excludeTopics:
                    description: Names or prefixes to leave out. A topic that is already being copied stays.
                    items:
                      type: string
                    type: array
                  saslMechanism:
                    description: "PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512; absent: no SASL."
                    nullable: true
                    pattern: ^(PLAIN|SCRAM-SHA-256|SCRAM-SHA-512)$
                    type: string
                  schemaRegistryUrl:
                    description: "The URL of a registry with Confluent's API, without a login; absent: no schemas are copied."
                    nullable: true
                    pattern: ^https?://[^@?]+$
                    type: string
                  skipAcls:
                    default: false
                    description: Whether the source's ACLs are left out. Otherwise they become grants.
                    type: boolean
                  tls:
                    default: false
                    description: Whether the source's brokers are reached with TLS.
                    type: boolean
                  topics:
                    description: "Names, or prefixes that end with *; absent: all. A name that begins with _ matches only a pattern that does too."
                    items:
                      type: string
                    type: array
                required:
                - bootstrapServers
                type: object
              namespace:
                default: public/default
                description: >-
                  The namespace on the server, tenant/namespace, that gets Kafka's topics. It
                  cannot be changed.
                maxLength: 401
                minLength: 3
                pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                type: string
                x-kubernetes-validations:
                - message: it cannot move to another namespace
                  rule: self == oldSelf
            required:
            - clusterRef
            type: object
          status:
            default:
              observedGeneration: -1
            description: The observed state of a mirror.
            nullable: true
            properties:
              clusterId:
                description: "The id of the cluster that accepted this object. Its ownership holds only there; absent: not known yet."
                nullable: true
                type: string
              conditions:
                default: []
                description: Ready, Reconciling and Stalled.
                items:
                  description: One condition.
                  properties:
                    lastTransitionTime:
                      description: When the status of this condition last changed.
                      format: date-time
                      type: string
                    message:
                      description: The reason, as a sentence.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that this condition describes.
                      format: int64
                      type: integer
                    reason:
                      description: The reason, as one word.
                      enum:
                      - AsSpecified
                      - Paused
                      - DryRun
                      - InvalidSpec
                      - ClusterNotFound
                      - ServerUnreachable
                      - ServerRefused
                      - ApiRefused
                      - ClusterChanged
                      - ParentNotFound
                      - Conflict
                      - Incompatible
                      - NotEmpty
                      - Applying
                      - Starting
                      - PodFailing
                      - Rolling
                      - RollBlocked
                      - WaitingForBookies
                      - Draining
                      - DrainBlocked
                      - GrowingVolumes
                      - VolumesNeverShrink
                      - SegmentsNeverShrink
                      - OrderAtRisk
                      - MirrorFailing
                      - SegmentsUnavailable
                      - SharedNode
                      - PoolMissing
                      - ChangingSecurity
                      - Stopping
                      - Stopped
                      - ReferenceNotFound
                      - NotAllowed
                      - Deleting
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: The type of the condition.
                      enum:
                      - Ready
                      - Reconciling
                      - Stalled
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - observedGeneration
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              lagSeconds:
                description: "At the last reconciliation, the copy had all that the source had this long before; absent: unknown."
                format: int64
                nullable: true
                type: integer
              observedGeneration:
                default: 0
                description: The generation of the spec that this status is about.
                format: int64
                type: integer
              plan:
                description: "With geminga.io/dry-run: what would be done, in order."
                items:
                  type: string
                type: array
              promotedTopics:
                default: 0
                description: Topics that are writable here.
                format: int64
                type: integer
              secretVersion:
                description: The resourceVersion of the Secret whose credentials the server has.
                nullable: true
                type: string
              standbyTopics:
                default: 0
                description: Topics that are being copied.
                format: int64
                type: integer
              state:
                description: "The last state that the server reported, such as copying or writable; absent: it does not have the mirror yet."
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: Mirror
        type: object
        x-kubernetes-validations:
        - message: set either spec.kafka or spec.geminga
          rule: has(self.spec.kafka) != has(self.spec.geminga)
        - message: the kind of source cannot be changed
          rule: has(self.spec.kafka) == has(oldSelf.spec.kafka)
    served: true
    storage: true
    subresources:
      status: {}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/crds/mirrors") -}}
