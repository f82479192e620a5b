{{- /* Made by `cargo crds` from operator/src/crd. Do not edit. */}}
{{- define "operator/crds/tenants" }}
{{- if .Values.crds.install }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: tenants.geminga.io
spec:
  group: geminga.io
  names:
    categories:
    - geminga
    kind: Tenant
    plural: tenants
    shortNames:
    - gtenant
    singular: tenant
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.serverName
      name: Tenant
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
        description: A tenant of a Geminga cluster.
        properties:
          spec:
            description: A tenant of a cluster.
            properties:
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
              deletionPolicy:
                default: Retain
                description: >-
                  The effect on the server of deleting this object. A tenant that is not empty is
                  never deleted.
                enum:
                - Retain
                - Delete
                type: string
              name:
                description: "Its name on the server; absent: this object's name. It cannot be changed."
                maxLength: 200
                minLength: 1
                nullable: true
                pattern: ^[A-Za-z0-9._~-]+$
                type: string
              policies:
                description: Tenant-level policies.
                nullable: true
                properties:
                  backlogAction:
                    description: >-
                      The action taken when the slowest subscription's backlog exceeds the backlog
                      quota.
                    enum:
                    - Reject
                    - Hold
                    - EvictOldest
                    nullable: true
                    type: string
                  backlogQuotaBytes:
                    description: The maximum backlog of a segment's slowest subscription, in bytes.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  backlogQuotaMs:
                    description: >-
                      The maximum backlog of a segment's slowest subscription, as the age of its
                      oldest message.
                    format: int64
                    maximum: 316224000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  compactAfterBytes:
                    description: >-
                      A segment is compacted when this many bytes were published after its compaction
                      horizon.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  consumersMax:
                    description: Maximum concurrent consumers of a subscription per segment.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deduplication:
                    description: Whether a Pulsar producer's messages are dropped if they repeat a sequence id.
                    nullable: true
                    type: boolean
                  deleteAcknowledged:
                    description: Whether acknowledged messages are deleted while no retention applies.
                    nullable: true
                    type: boolean
                  deleteLagMs:
                    description: The delay between offloading a ledger and deleting it from the bookies.
                    format: int64
                    maximum: 316224000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deliverBytesPerS:
                    description: >-
                      Each subscription's delivery rate limit, in payload bytes per second; 0 blocks
                      delivery.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deliverMessagesPerS:
                    description: >-
                      Each subscription's delivery rate limit, in messages per second; 0 blocks
                      delivery.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deliverRatesPerSegment:
                    description: Whether the delivery rates of this level count once for each segment of a topic.
                    nullable: true
                    type: boolean
                  diskless:
                    description: >-
                      Whether payloads go straight to object storage, which the cluster must have.
                      That lowers the cost, and raises the latency.
                    nullable: true
                    type: boolean
                  offloadAboveBytes:
                    description: >-
                      Closed ledgers are offloaded, oldest first, while bookies hold more than this
                      many bytes.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  offloadAfterMs:
                    description: Closed ledgers older than this are offloaded to object storage.
                    format: int64
                    maximum: 316224000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  producersMax:
                    description: Maximum concurrent producers per segment.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  publishBytesPerS:
                    description: A topic's publish rate limit, in payload bytes per second; 0 blocks publishing.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  publishMessagesPerS:
                    description: A topic's publish rate limit, in messages per second; 0 blocks publishing.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  publishRatesPerSegment:
                    description: Whether the publish rates of this level count once for each segment of a topic.
                    nullable: true
                    type: boolean
                  retentionBytes:
                    description: Messages that every subscription has settled are kept up to this many bytes.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  retentionExpiresGroups:
                    description: Whether Kafka's groups lose the messages that the retention no longer covers.
                    nullable: true
                    type: boolean
                  retentionMs:
                    description: Messages that every subscription has settled are kept this long.
                    format: int64
                    maximum: 316224000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  schemaValidation:
                    description: >-
                      The check of published values against the topic's subject in the schema
                      registry.
                    enum:
                    - Disabled
                    - Id
                    - Payload
                    nullable: true
                    type: string
                  subscriptionsMax:
                    description: Maximum subscriptions per topic.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  tenantConnectionsMax:
                    description: Maximum client connections of a tenant. Cannot be set on a namespace or a topic.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  tenantDeliverBytesPerS:
                    description: >-
                      Delivery rate limit of a whole tenant, in payload bytes per second. Cannot be
                      set on a namespace or a topic.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  tenantDeliverMessagesPerS:
                    description: >-
                      Delivery rate limit of a whole tenant, in messages per second. Cannot be set on
                      a namespace or a topic.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  tenantNamespacesMax:
                    description: Maximum namespaces of a tenant. Cannot be set on a namespace or a topic.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  tenantPublishBytesPerS:
                    description: >-
                      Publish rate limit of a whole tenant, in payload bytes per second. Cannot be
                      set on a namespace or a topic.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  tenantPublishMessagesPerS:
                    description: >-
                      Publish rate limit of a whole tenant, in messages per second. Cannot be set on
                      a namespace or a topic.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  tenantSegmentsMax:
                    description: >-
                      Maximum segments of a tenant's topics together. Cannot be set on a namespace or
                      a topic.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  tenantStoredBytesMax:
                    description: >-
                      Maximum bytes that a tenant's topics store together; publishes are refused
                      above it. Cannot be set on a namespace or a topic.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  topicsMax:
                    description: Maximum topics per namespace; cannot be set on a topic.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  transactionTimeoutMsMax:
                    description: The longest timeout that a transaction may ask for; cannot be set on a topic.
                    format: int64
                    maximum: 86400000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  transactionsMax:
                    description: Maximum open transactions per tenant; cannot be set on a namespace or a topic.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  ttlMs:
                    description: Messages older than this count as settled for every subscription.
                    format: int64
                    maximum: 316224000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  validationNeedsSchema:
                    description: Whether the schema validation of this level spares a topic that has no schema.
                    nullable: true
                    type: boolean
                type: object
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: the name on the server cannot be changed
              rule: >-
                has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name ==
                oldSelf.name)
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
        title: Tenant
        type: object
    served: true
    storage: true
    subresources:
      status: {}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/crds/tenants") -}}
