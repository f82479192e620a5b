{{- /* Made by `cargo crds` from operator/src/crd. Do not edit. */}}
{{- define "operator/crds/subscriptions" }}
{{- if .Values.crds.install }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: subscriptions.geminga.io
spec:
  group: geminga.io
  names:
    categories:
    - geminga
    kind: Subscription
    plural: subscriptions
    shortNames:
    - gsub
    singular: subscription
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.serverName
      name: Subscription
      type: string
    - jsonPath: .spec.type
      name: Type
      type: string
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
        description: A subscription of a topic of a Geminga cluster, with its retry policy.
        properties:
          spec:
            description: A subscription of a topic.
            properties:
              attemptsMax:
                default: 0
                description: "Maximum deliveries of a message before it goes to the dead-letter topic; 0: no limit."
                format: int32
                maximum: 1000000.0
                minimum: 0.0
                type: integer
              backlogMaxBytes:
                description: "The most bytes that may wait for a consumer in each segment; absent: no limit."
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              backlogMaxMessages:
                description: "The most messages that may wait for a consumer in each segment; absent: no limit."
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              backoffMaxMs:
                default: 0
                description: "The maximum delay between deliveries; 0: ten minutes."
                format: int64
                maximum: 604800000.0
                minimum: 0.0
                type: integer
              backoffMs:
                default: 0
                description: "The delay before the second delivery, doubled for each further one; 0: the server's default."
                format: int64
                maximum: 604800000.0
                minimum: 0.0
                type: integer
              clusterRef:
                description: The cluster it belongs to. It cannot be changed.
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
              deadLetterTopic:
                description: "The dead-letter topic for messages that have no attempts left, as tenant/namespace/topic; absent: TOPIC~SUBSCRIPTION~dlq."
                maxLength: 602
                nullable: true
                pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                type: string
              deletionPolicy:
                default: Retain
                description: >-
                  The effect on the server of deleting this object. Retain keeps the subscription
                  with its backlog.
                enum:
                - Retain
                - Delete
                type: string
              expired:
                description: The action for messages that expire, or that a length limit removes.
                enum:
                - Drop
                - DeadLetter
                nullable: true
                type: string
              expiresMs:
                description: |-
                  The server deletes the subscription and its backlog after this long without a consumer or a pull, and the operator creates it
                  again at its start position; absent or 0: never.
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              filter:
                description: "Only messages for which this condition is true are delivered, such as subject MATCHES 'order.*.eu'; absent: all."
                maxLength: 4096
                nullable: true
                type: string
              keepsActive:
                description: >-
                  Whether the longest connected consumer is the active one, on every segment.
                  Only for the types Failover and Shared.
                nullable: true
                type: boolean
              leaseMs:
                default: 0
                description: "The ack timeout: the time that a consumer holds a delivered message unless it extends the lease; 0: five minutes."
                format: int64
                maximum: 604800000.0
                minimum: 0.0
                type: integer
              name:
                description: "Its name on the server; absent: this object's name. It cannot be changed."
                maxLength: 200
                minLength: 1
                nullable: true
                pattern: ^[A-Za-z0-9._~-]+$
                type: string
              overflow:
                description: The action at a length limit.
                enum:
                - DropOldest
                - Reject
                nullable: true
                type: string
              priorityMax:
                description: "Higher priorities are delivered first, up to this one; absent or 0: priorities are ignored. Only for the type Shared."
                format: int32
                maximum: 31.0
                minimum: 0.0
                nullable: true
                type: integer
              start:
                default: Latest
                description: The start position when the subscription is created. It cannot be changed.
                enum:
                - Earliest
                - Latest
                type: string
                x-kubernetes-validations:
                - message: >-
                    the start position cannot be changed; move the subscription with geminga sub
                    seek
                  rule: self == oldSelf
              topic:
                description: The topic on the server, tenant/namespace/topic. It cannot be changed.
                maxLength: 602
                minLength: 5
                pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                type: string
                x-kubernetes-validations:
                - message: it cannot move to another topic
                  rule: self == oldSelf
              ttlMs:
                description: "Messages expire if no consumer has taken them after this long; absent: only by their own TTL."
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              type:
                default: Exclusive
                description: >-
                  The subscription type, which decides how consumers share messages. It changes
                  only while the subscription has no consumers.
                enum:
                - Exclusive
                - Failover
                - Shared
                - KeyShared
                type: string
            required:
            - clusterRef
            - topic
            type: object
            x-kubernetes-validations:
            - message: the name on the server cannot be changed
              rule: >-
                has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name ==
                oldSelf.name)
            - message: backoffMaxMs is smaller than backoffMs
              rule: self.backoffMaxMs == 0 || self.backoffMaxMs >= self.backoffMs
            - message: priorityMax needs the type Shared
              rule: "!has(self.priorityMax) || self.priorityMax == 0 || self.type == 'Shared'"
            - message: keepsActive needs the type Failover or Shared
              rule: "!has(self.keepsActive) || !self.keepsActive || self.type == 'Failover' || self.type == 'Shared'"
          status:
            default:
              observedGeneration: -1
            description: The observed state of a resource on the server.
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
              managedPolicies:
                description: |-
                  The policies that this object has set. A policy that is removed from the spec is unset on the server. The entries
                  spec.partitioner and spec.type record that those fields have been applied.
                items:
                  type: string
                type: array
                x-kubernetes-list-type: set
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
              removedPolicies:
                additionalProperties:
                  format: int64
                  type: integer
                description: When each policy left the spec, in Unix ms. It is unset 5 minutes later.
                type: object
              serverName:
                default: ""
                description: >-
                  The full name of the resource that this object owns on the server; empty while
                  it owns none.
                type: string
            type: object
        required:
        - spec
        title: Subscription
        type: object
    served: true
    storage: true
    subresources:
      status: {}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/crds/subscriptions") -}}
