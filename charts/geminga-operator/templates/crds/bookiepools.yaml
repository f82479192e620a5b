{{- /* Made by `cargo crds` from operator/src/crd. Do not edit. */}}
{{- define "operator/crds/bookiepools" }}
{{- if .Values.crds.install }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: bookiepools.geminga.io
spec:
  group: geminga.io
  names:
    categories:
    - geminga
    kind: BookiePool
    plural: bookiepools
    shortNames:
    - bp
    singular: bookiepool
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Desired bookies
      jsonPath: .spec.replicas
      name: Desired
      type: integer
    - description: Ready bookies
      jsonPath: .status.ready
      name: Bookies
      type: integer
    - jsonPath: .spec.zone
      name: Zone
      priority: 1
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
        description: >-
          A pool of identically configured bookies of a GemingaCluster, each with its own
          volume. Scaling down drains bookies before their volumes are deleted.
        properties:
          spec:
            description: "Bookies of one kind: a StatefulSet with a volume each."
            properties:
              cluster:
                description: >-
                  The GemingaCluster of the same namespace that these bookies belong to. It
                  cannot be changed.
                maxLength: 253
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: a pool cannot move to another cluster
                  rule: self == oldSelf
              config:
                description: >-
                  Settings of the bookies by key, such as bookie.lost_after_ms. Settings that
                  another field sets are refused.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              nodeSelector:
                additionalProperties:
                  type: string
                description: Labels of nodes that bookies may run on.
                type: object
              podTemplate:
                description: >-
                  The metadata and spec of a pod, merged into the pool's pods. Their container is
                  named bookie.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              replicas:
                default: 3
                description: |-
                  The number of bookies. Lowering it drains the bookies with the highest ordinals, one at a time, and removes each once no
                  ledger references it. Raising it again before that cancels the drain.
                format: int32
                maximum: 1000.0
                minimum: 0.0
                type: integer
              resources:
                default: {}
                description: Resource requests and limits of each bookie.
                properties:
                  limits:
                    additionalProperties:
                      type: string
                    description: The maximum resources that the container may use.
                    type: object
                  requests:
                    additionalProperties:
                      type: string
                    description: "The resources that the scheduler reserves, such as cpu: 500m, memory: 1Gi."
                    type: object
                type: object
              storage:
                description: The volume of each bookie.
                properties:
                  disks:
                    description: "The number of volumes of each bookie, each with its own journal; absent: 1. It cannot be changed."
                    format: int32
                    maximum: 16.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  size:
                    description: >-
                      Size of each volume, such as 100Gi. It may grow where the storage class allows
                      that; it never shrinks.
                    maxLength: 32
                    minLength: 1
                    pattern: ^[0-9]+(\.[0-9]+)?(k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    type: string
                  storageClass:
                    description: "Storage class; absent: the default one. It cannot be changed."
                    maxLength: 253
                    nullable: true
                    type: string
                required:
                - size
                type: object
                x-kubernetes-validations:
                - message: "the storage class of a pool cannot be changed: make another pool"
                  rule: >-
                    has(self.storageClass) == has(oldSelf.storageClass) && (!has(self.storageClass)
                    || self.storageClass == oldSelf.storageClass)
                - message: "the number of disks of a pool cannot be changed: make another pool, and scale this one to 0"
                  rule: "(has(self.disks) ? self.disks : 1) == (has(oldSelf.disks) ? oldSelf.disks : 1)"
              zone:
                default: ""
                description: "The failure domain of these bookies. Copies are spread over zones first. Empty: unknown."
                maxLength: 200
                pattern: ^[A-Za-z0-9._~-]*$
                type: string
            required:
            - cluster
            - storage
            type: object
          status:
            default:
              observedGeneration: -1
            description: The observed state of a pool.
            nullable: true
            properties:
              clusterId:
                description: >-
                  The cluster that these bookies joined. Answers from any other cluster never
                  confirm a drain.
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
              drains:
                description: >-
                  The bookies that the operator is draining. Each is listed from before the drain
                  is requested until its volume is deleted.
                items:
                  description: A drain that the operator asked for.
                  properties:
                    blocked:
                      default: ""
                      description: "The reason why the drain is blocked, as the server reports it; empty: not blocked."
                      type: string
                    bookie:
                      description: "The bookie's id: the name of its pod."
                      type: string
                    bytesLeft:
                      default: 0
                      description: Bytes that are still to be moved, as last seen.
                      format: int64
                      type: integer
                    ledgersLeft:
                      default: 0
                      description: Ledgers that still reference the bookie, as last seen.
                      format: int64
                      type: integer
                    proven:
                      default: false
                      description: |-
                        The drain has confirmed that no ledger references the bookie. It can no longer be cancelled: the pod is deleted, then its
                        volume.
                      type: boolean
                  required:
                  - bookie
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - bookie
                x-kubernetes-list-type: map
              image:
                default: ""
                description: >-
                  The image that every bookie of the pool runs; empty while they differ, or one
                  is missing or not ready.
                type: string
              observedGeneration:
                default: 0
                description: The generation of the spec that this status is about.
                format: int64
                type: integer
              operatorVersion:
                description: The operator version whose pod template `updated` refers to.
                type: string
              plan:
                description: "With geminga.io/dry-run: what would be done, in order."
                items:
                  type: string
                type: array
              ready:
                default: 0
                description: Bookies whose pod is ready.
                format: int32
                type: integer
              refusedImage:
                description: >-
                  The cluster's image, if a bookie did not start with it because it is below the
                  feature level.
                type: string
              replacement:
                description: The answer to the last request to replace a lost disk.
                nullable: true
                properties:
                  message:
                    description: The current step, or the reason for the refusal.
                    type: string
                  request:
                    description: The value of the annotation geminga.io/replace.
                    type: string
                  state:
                    description: Replacing, Done or Refused.
                    enum:
                    - Replacing
                    - Done
                    - Refused
                    type: string
                required:
                - message
                - request
                - state
                type: object
              replicas:
                default: 0
                description: The number of bookies, including those being drained.
                format: int32
                type: integer
              selector:
                default: ""
                description: Labels that select the pods.
                type: string
              updated:
                default: 0
                description: The number of bookies with the current template.
                format: int32
                type: integer
            type: object
        required:
        - spec
        title: BookiePool
        type: object
        x-kubernetes-validations:
        - message: a pool's name has at most 40 characters
          rule: size(self.metadata.name) <= 40
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/crds/bookiepools") -}}
