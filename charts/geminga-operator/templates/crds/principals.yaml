{{- /* Made by `cargo crds` from operator/src/crd. Do not edit. */}}
{{- define "operator/crds/principals" }}
{{- if .Values.crds.install }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: principals.geminga.io
spec:
  group: geminga.io
  names:
    categories:
    - geminga
    kind: Principal
    plural: principals
    shortNames:
    - gprincipal
    singular: principal
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.name
      name: Principal
      type: string
    - jsonPath: .spec.disabled
      name: Disabled
      type: boolean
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
          Gives a user of a Geminga cluster a Secret or static tokens, or disables a
          principal of any kind.
        properties:
          spec:
            description: A user's credentials, or the disabling of any principal.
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
              disabled:
                default: false
                description: >-
                  Refuse the principal regardless of its grants. It stays disabled when this
                  object is deleted.
                type: boolean
              homeNamespace:
                description: tenant/namespace, which applies wherever the user's client names no namespace.
                nullable: true
                pattern: ^[A-Za-z0-9._~-]{1,200}/[A-Za-z0-9._~-]{1,200}$
                type: string
              loginName:
                description: >-
                  A second name to log in with, such as the bare name of a tenant's user. It
                  needs the role admin on the cluster.
                maxLength: 200
                nullable: true
                pattern: ^[^\s/:]+$
                type: string
              name:
                description: Its name on the server, such as user:billing. It cannot be changed.
                maxLength: 512
                pattern: ^(user|k8s|oidc|group|cert):.+$
                type: string
              secret:
                description: >-
                  A Secret that the operator generates, with credentials for every protocol. They
                  replace the user's other passwords and secret keys.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the Secret.
                    type: object
                  graceMs:
                    default: 86400000
                    description: The time for which replaced credentials stay valid, in milliseconds.
                    format: int64
                    minimum: 0.0
                    type: integer
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels of the Secret.
                    type: object
                  name:
                    description: >-
                      The Secret's name. A Secret that was not generated for this object is left
                      alone.
                    maxLength: 253
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                  passwordFrom:
                    description: "An existing password; absent: a random one. Its Secret needs the annotation geminga.io/principal with this object's name."
                    nullable: true
                    properties:
                      key:
                        description: The key in the Secret.
                        maxLength: 253
                        pattern: ^[-._A-Za-z0-9]+$
                        type: string
                      name:
                        description: The Secret's name.
                        maxLength: 253
                        pattern: ^[a-z0-9][-.a-z0-9]*$
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  rocketmq:
                    default: true
                    description: >-
                      Whether the user gets a secret key for RocketMQ. The cluster needs an
                      encryption key for that.
                    type: boolean
                  rotation:
                    default: 0
                    description: Change this number to replace the generated credentials.
                    format: int64
                    type: integer
                  secretKeyFrom:
                    description: The same for RocketMQ's secret key.
                    nullable: true
                    properties:
                      key:
                        description: The key in the Secret.
                        maxLength: 253
                        pattern: ^[-._A-Za-z0-9]+$
                        type: string
                      name:
                        description: The Secret's name.
                        maxLength: 253
                        pattern: ^[a-z0-9][-.a-z0-9]*$
                        type: string
                    required:
                    - key
                    - name
                    type: object
                required:
                - name
                type: object
              tokenHashes:
                description: |-
                  SHA-256 of each of the user's tokens; the hashes are not secret. Removing a hash revokes its token, and deleting this object
                  revokes them all.
                items:
                  pattern: ^[0-9a-fA-F]{64}$
                  type: string
                maxItems: 16
                type: array
            required:
            - clusterRef
            - name
            type: object
            x-kubernetes-validations:
            - message: the name on the server cannot be changed
              rule: >-
                has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name ==
                oldSelf.name)
          status:
            default:
              observedGeneration: -1
            description: The observed state of a Grant, a Principal or a GemingaAccess.
            nullable: true
            properties:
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
              held:
                description: >-
                  The rules that this object maintains on the server. Rules that are removed from
                  the spec are revoked.
                items:
                  type: string
                type: array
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
              secret:
                description: Present while the credentials in its Secret may be valid.
                nullable: true
                properties:
                  changedAtMs:
                    default: 0
                    description: The start of the grace period, in Unix ms.
                    format: int64
                    type: integer
                  credentials:
                    default: []
                    description: The server's ids of the user's passwords and secret keys.
                    items:
                      type: string
                    type: array
                  tokenHashes:
                    default: []
                    description: SHA-256 of each generated token that is not revoked yet.
                    items:
                      type: string
                    type: array
                  version:
                    default: ""
                    description: The resourceVersion of the Secret whose credentials the server has.
                    type: string
                type: object
            type: object
        required:
        - spec
        title: Principal
        type: object
    served: true
    storage: true
    subresources:
      status: {}
{{- end }}
{{ end }}
{{- include "geminga.objects" (list . "operator/crds/principals") -}}
