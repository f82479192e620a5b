{{- /* Made by `cargo crds` from operator/src/crd. Do not edit. */}}
{{- define "operator/crds/amqppolicies" }}
{{- if .Values.crds.install }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: amqppolicies.geminga.io
spec:
  group: geminga.io
  names:
    categories:
    - geminga
    kind: AmqpPolicy
    plural: amqppolicies
    shortNames:
    - gpolicy
    singular: amqppolicy
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.serverName
      name: Policy
      type: string
    - jsonPath: .spec.pattern
      name: Pattern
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
          A policy for the AMQP queues and exchanges whose names match a pattern. It
          replaces a policy of the same name.
        properties:
          spec:
            description: A policy for the AMQP queues and exchanges whose names match a pattern.
            properties:
              applyTo:
                description: "all, exchanges, queues, classic_queues or quorum_queues; absent: all, or queues for an operator policy."
                nullable: true
                type: string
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
              definition:
                description: >-
                  RabbitMQ's keys, such as max-length. Limits also apply to the messages that are
                  already queued.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              deletionPolicy:
                default: Retain
                description: >-
                  The effect on the server of deleting this object. With Retain the policy stays
                  in force.
                enum:
                - Retain
                - Delete
                type: string
              name:
                description: "Its name on the server; absent: this object's name. It cannot be changed."
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              namespace:
                default: public/default
                description: >-
                  The virtual host's namespace on the server, tenant/namespace. It cannot be
                  changed.
                maxLength: 401
                pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                type: string
                x-kubernetes-validations:
                - message: it cannot move to another namespace
                  rule: self == oldSelf
              operatorPolicy:
                default: false
                description: >-
                  Whether it is an operator policy, which limits the other policies. It cannot be
                  changed.
                type: boolean
                x-kubernetes-validations:
                - message: "operator policies have names of their own: create another object"
                  rule: self == oldSelf
              pattern:
                description: A regular expression, which may match any part of a name.
                type: string
              priority:
                default: 0
                description: Of the policies that match, the one with the highest priority applies.
                format: int32
                type: integer
            required:
            - clusterRef
            - definition
            - pattern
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
        title: AmqpPolicy
        type: object
    served: true
    storage: true
    subresources:
      status: {}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/crds/amqppolicies") -}}
