{{- /* Made by `cargo crds` from operator/src/crd. Do not edit. */}}
{{- define "operator/crds/gemingaconnections" }}
{{- if .Values.crds.install }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: gemingaconnections.geminga.io
spec:
  group: geminga.io
  names:
    categories:
    - geminga
    kind: GemingaConnection
    plural: gemingaconnections
    shortNames:
    - gconn
    singular: gemingaconnection
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.clusterId
      name: Cluster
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
          A Geminga cluster that this operator does not run. Tenants, TopicNamespaces,
          Topics, Subscriptions, Grants and Principals can refer to it.
        properties:
          spec:
            description: >-
              The connection to a cluster that runs outside Kubernetes, or under another
              operator.
            properties:
              caConfigMap:
                description: "ConfigMap with ca.crt, for addresses with https; absent: the CAs of the operator's image."
                maxLength: 253
                nullable: true
                pattern: ^[a-z0-9][-.a-z0-9]*$
                type: string
              servers:
                description: >-
                  Addresses of brokers, such as http://geminga.example:8650; any one of them is
                  enough.
                items:
                  pattern: ^https?://[^\s,]+$
                  type: string
                maxItems: 16
                minItems: 1
                type: array
              serviceAccount:
                description: |-
                  The service account in this namespace whose token, with the audience geminga, the operator presents to that cluster; absent:
                  anonymous. It must be listed in connectionAccounts of the operator's chart.
                maxLength: 253
                nullable: true
                pattern: ^[a-z0-9][-.a-z0-9]*$
                type: string
            required:
            - servers
            type: object
            x-kubernetes-validations:
            - message: a service account's token goes only to servers with https://
              rule: "!has(self.serviceAccount) || self.servers.all(server, server.startsWith('https://'))"
          status:
            default:
              observedGeneration: -1
            description: The observed state of a connection.
            nullable: true
            properties:
              clusterId:
                description: The id of the cluster that answered.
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
              observedGeneration:
                default: 0
                description: The generation of the spec that this status is about.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: GemingaConnection
        type: object
    served: true
    storage: true
    subresources:
      status: {}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/crds/gemingaconnections") -}}
