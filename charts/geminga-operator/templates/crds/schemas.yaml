{{- /* Made by `cargo crds` from operator/src/crd. Do not edit. */}}
{{- define "operator/crds/schemas" }}
{{- if .Values.crds.install }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: schemas.geminga.io
spec:
  group: geminga.io
  names:
    categories:
    - geminga
    kind: Schema
    plural: schemas
    shortNames:
    - gschema
    singular: schema
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.serverName
      name: Subject
      type: string
    - jsonPath: .status.version
      name: Version
      type: integer
    - jsonPath: .status.id
      name: Id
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
          A schema in the registry of a Geminga cluster. A change adds a version to its
          subject; deleting the object deletes nothing.
        properties:
          spec:
            description: A schema in a namespace's registry.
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
              compatibility:
                description: "The versions that a new one must be compatible with: the latest, or in the transitive modes all of them."
                enum:
                - None
                - Backward
                - BackwardTransitive
                - Forward
                - ForwardTransitive
                - Full
                - FullTransitive
                nullable: true
                type: string
              lenient:
                description: "For JSON Schema: assumes that messages have only the properties that their schema names, so that optional ones can be added."
                nullable: true
                type: boolean
              namespace:
                default: public/default
                description: >-
                  The namespace on the server, tenant/namespace, whose registry has the subject.
                  It cannot be changed.
                maxLength: 401
                minLength: 3
                pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                type: string
                x-kubernetes-validations:
                - message: it cannot move to another namespace
                  rule: self == oldSelf
              references:
                description: Other schemas that this one uses.
                items:
                  description: A schema in the same registry.
                  properties:
                    name:
                      description: "Avro: the type's full name. Protobuf: the import's path. JSON Schema: the value of $ref."
                      maxLength: 1024
                      minLength: 1
                      type: string
                    subject:
                      description: The subject that has the schema.
                      maxLength: 512
                      minLength: 1
                      type: string
                    version:
                      description: "Its version; absent: the latest, so that a new version there adds one here."
                      format: int32
                      minimum: 1.0
                      nullable: true
                      type: integer
                  required:
                  - name
                  - subject
                  type: object
                maxItems: 100
                type: array
              subject:
                description: "The subject, such as orders-value for the values of the topic orders; absent: this object's name. It cannot be changed."
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              text:
                description: "The schema: Avro's or JSON Schema's JSON, or the text of a .proto file."
                maxLength: 1048576
                minLength: 1
                type: string
              type:
                default: Avro
                description: The language of the text.
                enum:
                - Avro
                - Protobuf
                - Json
                type: string
            required:
            - clusterRef
            - text
            type: object
            x-kubernetes-validations:
            - message: the subject cannot be changed
              rule: >-
                has(self.subject) == has(oldSelf.subject) && (!has(self.subject) ||
                self.subject == oldSelf.subject)
          status:
            default:
              observedGeneration: -1
            description: The observed state of a schema.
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
              id:
                description: The id of that version's schema, which messages carry.
                format: int64
                nullable: true
                type: integer
              managedSettings:
                description: >-
                  The subject's settings that this object has set. One that is removed from the
                  spec is unset on the server.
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
              serverName:
                default: ""
                description: >-
                  The namespace and the subject that this object owns on the server; empty while
                  it owns none.
                type: string
              version:
                description: The subject's version that this object was last found as.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Schema
        type: object
    served: true
    storage: true
    subresources:
      status: {}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/crds/schemas") -}}
