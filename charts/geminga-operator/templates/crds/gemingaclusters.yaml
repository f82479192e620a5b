{{- /* Made by `cargo crds` from operator/src/crd. Do not edit. */}}
{{- if .Values.crds.install }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: gemingaclusters.geminga.io
spec:
  group: geminga.io
  names:
    categories:
    - geminga
    kind: GemingaCluster
    plural: gemingaclusters
    shortNames:
    - gc
    singular: gemingacluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Brokers that serve
      jsonPath: .status.brokers.ready
      name: Brokers
      type: integer
    - description: Bookies that are registered
      jsonPath: .status.bookies
      name: Bookies
      type: integer
    - jsonPath: .spec.image
      name: Image
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: "A Geminga cluster: its brokers, its metadata store and its defaults. BookiePools name it."
        properties:
          spec:
            description: "A cluster: brokers under a Deployment; its bookies are BookiePools that name it."
            properties:
              auth:
                description: "Who is let in; absent: everybody may do everything."
                nullable: true
                properties:
                  admins:
                    description: Principals that are admin whatever is stored, beside the operator.
                    items:
                      pattern: ^(user|k8s|oidc|group|cert):[^\s,]+$
                      type: string
                    maxItems: 64
                    type: array
                  audience:
                    default: geminga
                    description: The audience that tokens must have.
                    maxLength: 253
                    pattern: ^[^\s,]+$
                    type: string
                  issuers:
                    description: OIDC issuers whose tokens count.
                    items:
                      description: An issuer of tokens.
                      properties:
                        audience:
                          description: "The audience of its tokens; absent: that of the cluster."
                          nullable: true
                          pattern: ^[^\s,]+$
                          type: string
                        caConfigMap:
                          description: "ConfigMap with ca.crt of its server; absent: the CAs of the image."
                          nullable: true
                          type: string
                        clientId:
                          description: The public client under which the console logs people in at this issuer.
                          nullable: true
                          pattern: ^[^\s,]+$
                          type: string
                        groupsClaim:
                          description: The claim that names its groups.
                          nullable: true
                          pattern: ^[^\s,]+$
                          type: string
                        loginParams:
                          description: More parameters of the console's authorization request, as a query string.
                          nullable: true
                          pattern: ^[^\s,]+$
                          type: string
                        name:
                          description: ISSUER in oidc:ISSUER:SUBJECT and group:ISSUER:NAME.
                          pattern: ^[A-Za-z0-9._~-]+$
                          type: string
                        scopes:
                          description: Scopes that the console asks for beside openid.
                          items:
                            pattern: ^[^\s,+]+$
                            type: string
                          maxItems: 32
                          type: array
                        subjectClaim:
                          description: The claim that names the subject.
                          nullable: true
                          pattern: ^[^\s,]+$
                          type: string
                        tokenOrigin:
                          description: Origin of its token endpoint, where that is not the origin of `url`.
                          nullable: true
                          pattern: ^https://[^\s,]+$
                          type: string
                        url:
                          description: As its tokens name it.
                          pattern: ^https://[^\s,]+$
                          type: string
                      required:
                      - name
                      - url
                      type: object
                    maxItems: 16
                    type: array
                  mode:
                    default: "on"
                    description: >-
                      open, observe (lets pass, and names what would be refused) or "on", which YAML
                      needs in quotes.
                    enum:
                    - open
                    - observe
                    - "on"
                    type: string
                  weights:
                    additionalProperties:
                      maximum: 16.0
                      minimum: 1.0
                      type: integer
                    description: Weights of tenants when they compete, 1 to 16; others have 1.
                    type: object
                type: object
              backup:
                description: "Backups of the metadata store; absent: every 5 minutes to the object storage of `tiering`, if there is one."
                nullable: true
                properties:
                  credentialsSecret:
                    description: "Secret whose keys become environment variables of the brokers: the provider's credentials and endpoint."
                    nullable: true
                    type: string
                  intervalMs:
                    description: "Time between two; 0: there are none."
                    format: int64
                    maximum: 86400000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  url:
                    description: "s3://bucket/prefix, gs://bucket/prefix or az://container/prefix; absent: that of `tiering`."
                    maxLength: 1024
                    nullable: true
                    pattern: ^(s3|gs|az)://\S+$
                    type: string
                type: object
              brokers:
                default:
                  autoCreateTopics: false
                  drainGraceMs: 30000
                  replicas: 1
                  resources: {}
                description: The brokers.
                properties:
                  autoCreateTopics:
                    default: false
                    description: Whether missing topics are created on first use where their namespace allows it.
                    type: boolean
                  drainGraceMs:
                    default: 30000
                    description: Time after SIGTERM to hand topics over and to finish what was accepted.
                    format: int64
                    maximum: 3600000.0
                    minimum: 1000.0
                    type: integer
                  httpHosts:
                    description: "Names under which browsers reach them, such as an ingress's: pages of other sites are refused by them."
                    items:
                      type: string
                    type: array
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels of nodes that brokers may run on.
                    type: object
                  replicas:
                    default: 1
                    description: "How many. They keep nothing: any number may be added or taken away."
                    format: int32
                    maximum: 1000.0
                    minimum: 0.0
                    type: integer
                  resources:
                    default: {}
                    description: Requests and limits of each.
                    properties:
                      limits:
                        additionalProperties:
                          type: string
                        description: What the container may use at most.
                        type: object
                      requests:
                        additionalProperties:
                          type: string
                        description: "What the scheduler sets aside, such as cpu: 500m, memory: 1Gi."
                        type: object
                    type: object
                type: object
              etcd:
                description: The metadata store.
                properties:
                  credentialsSecret:
                    description: Secret with username and password for etcd.
                    nullable: true
                    type: string
                  endpoints:
                    description: Client URLs, such as http://etcd:2379.
                    items:
                      pattern: ^https?://[^\s,]+$
                      type: string
                    maxItems: 16
                    minItems: 1
                    type: array
                  prefix:
                    default: ""
                    description: "Prefix of every key; empty: /geminga/NAMESPACE/NAME/. It cannot be changed."
                    maxLength: 512
                    type: string
                  tlsSecret:
                    description: >-
                      Secret with ca.crt, and tls.crt and tls.key where etcd asks for a certificate.
                      Makes the connection TLS.
                    nullable: true
                    type: string
                required:
                - endpoints
                type: object
                x-kubernetes-validations:
                - message: the prefix of a cluster's keys cannot be changed
                  rule: self.prefix == oldSelf.prefix
              featureLevelMax:
                description: "Keeps the cluster's feature level from rising above this number, so that an upgrade can be rolled back; absent: no hold."
                format: int32
                maximum: 1000000.0
                minimum: 1.0
                nullable: true
                type: integer
              image:
                description: >-
                  The image of brokers and bookies. A change replaces bookies one at a time, then
                  brokers.
                maxLength: 1024
                minLength: 1
                type: string
              imagePullPolicy:
                default: IfNotPresent
                description: When the image is pulled.
                enum:
                - Always
                - IfNotPresent
                - Never
                type: string
              imagePullSecrets:
                description: Secrets with the credentials of the image's registry.
                items:
                  type: string
                maxItems: 10
                type: array
              kafka:
                description: Another spelling of listeners.kafka.
                nullable: true
                properties:
                  addressing:
                    default: owners
                    description: >-
                      owners (each broker at its own address, inside Kubernetes) or front (one
                      address for all).
                    enum:
                    - owners
                    - front
                    type: string
                  advertise:
                    description: "With front: the advertised HOST:PORT; absent: that of the Service NAME-PROTOCOL. The brokers' certificate must have the host."
                    maxLength: 259
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: write it as HOST:PORT, such as kafka.example:9092
                      rule: >-
                        self.matches('^[A-Za-z0-9][-.A-Za-z0-9]*:[1-9][0-9]{0,4}$') &&
                        int(self.split(':')[1]) <= 65535
                  namespace:
                    default: public/default
                    description: The Geminga namespace, tenant/namespace, of the topics that these clients name.
                    maxLength: 401
                    minLength: 3
                    pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                    type: string
                  port:
                    description: "The port of the pods and of the Service; absent: the protocol's usual port, 9092 for Kafka."
                    format: int32
                    maximum: 65535.0
                    minimum: 1024.0
                    nullable: true
                    type: integer
                  service:
                    default:
                      type: ClusterIP
                    description: The Service NAME-PROTOCOL, which is the clients' bootstrap address.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the Service, for load balancers.
                        type: object
                      type:
                        default: ClusterIP
                        description: ClusterIP, NodePort or LoadBalancer.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                type: object
                x-kubernetes-validations:
                - message: "advertise is one address for all brokers: set addressing to front, or leave advertise out"
                  rule: "!has(self.advertise) || self.addressing == 'front'"
                - message: "brokers use 8650 for gRPC and 8651 for metrics: choose another port"
                  rule: "!has(self.port) || !(self.port in [8650, 8651])"
              ledgers:
                default:
                  ackQuorum: 2
                  ensemble: 3
                  writeQuorum: 3
                description: How ledgers are spread and copied.
                properties:
                  ackQuorum:
                    default: 2
                    description: Synced copies before a receipt.
                    format: int32
                    maximum: 100.0
                    minimum: 2.0
                    type: integer
                  ensemble:
                    default: 3
                    description: Bookies that a ledger is spread over.
                    format: int32
                    maximum: 100.0
                    minimum: 2.0
                    type: integer
                  writeQuorum:
                    default: 3
                    description: Copies of each entry.
                    format: int32
                    maximum: 100.0
                    minimum: 2.0
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: ensemble >= writeQuorum >= ackQuorum must hold
                  rule: self.ensemble >= self.writeQuorum && self.writeQuorum >= self.ackQuorum
              listeners:
                description: The brokers' listeners, by protocol.
                properties:
                  grpc:
                    description: The listener for gRPC, REST and the console. It is always on, on port 8650.
                    nullable: true
                    properties:
                      service:
                        default:
                          type: ClusterIP
                        description: The Service NAME-broker, which clients connect to.
                        properties:
                          annotations:
                            additionalProperties:
                              type: string
                            description: Annotations of the Service, for load balancers.
                            type: object
                          type:
                            default: ClusterIP
                            description: ClusterIP, NodePort or LoadBalancer.
                            enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                            type: string
                        type: object
                    type: object
                  kafka:
                    description: "The listener for Kafka clients; absent: none."
                    nullable: true
                    properties:
                      addressing:
                        default: owners
                        description: >-
                          owners (each broker at its own address, inside Kubernetes) or front (one
                          address for all).
                        enum:
                        - owners
                        - front
                        type: string
                      advertise:
                        description: "With front: the advertised HOST:PORT; absent: that of the Service NAME-PROTOCOL. The brokers' certificate must have the host."
                        maxLength: 259
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: write it as HOST:PORT, such as kafka.example:9092
                          rule: >-
                            self.matches('^[A-Za-z0-9][-.A-Za-z0-9]*:[1-9][0-9]{0,4}$') &&
                            int(self.split(':')[1]) <= 65535
                      namespace:
                        default: public/default
                        description: The Geminga namespace, tenant/namespace, of the topics that these clients name.
                        maxLength: 401
                        minLength: 3
                        pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                        type: string
                      port:
                        description: "The port of the pods and of the Service; absent: the protocol's usual port, 9092 for Kafka."
                        format: int32
                        maximum: 65535.0
                        minimum: 1024.0
                        nullable: true
                        type: integer
                      service:
                        default:
                          type: ClusterIP
                        description: The Service NAME-PROTOCOL, which is the clients' bootstrap address.
                        properties:
                          annotations:
                            additionalProperties:
                              type: string
                            description: Annotations of the Service, for load balancers.
                            type: object
                          type:
                            default: ClusterIP
                            description: ClusterIP, NodePort or LoadBalancer.
                            enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                            type: string
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: "advertise is one address for all brokers: set addressing to front, or leave advertise out"
                      rule: "!has(self.advertise) || self.addressing == 'front'"
                    - message: "brokers use 8650 for gRPC and 8651 for metrics: choose another port"
                      rule: "!has(self.port) || !(self.port in [8650, 8651])"
                type: object
              policies:
                description: "Policies of the cluster's level: what holds where no tenant, namespace or topic says otherwise."
                nullable: true
                properties:
                  backlogAction:
                    description: >-
                      What happens when more waits for the slowest subscription than the backlog
                      quota allows.
                    enum:
                    - Reject
                    - Hold
                    - EvictOldest
                    nullable: true
                    type: string
                  backlogQuotaBytes:
                    description: What may wait for the slowest subscription of a segment, in bytes.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  backlogQuotaMs:
                    description: >-
                      What may wait for the slowest subscription of a segment, by the age of the
                      oldest message.
                    format: int64
                    maximum: 316224000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  compactAfterBytes:
                    description: A segment is compacted when so many bytes were published behind its horizon.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  consumersMax:
                    description: Consumers of a subscription on a segment at a time.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deleteLagMs:
                    description: Time from an upload to the deletion of the ledger on bookies.
                    format: int64
                    maximum: 316224000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deliverBytesPerS:
                    description: "Payload bytes a second that each subscription of a topic gets; 0: none."
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deliverMessagesPerS:
                    description: "Messages a second that each subscription of a topic gets; 0: none."
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  offloadAboveBytes:
                    description: >-
                      Closed ledgers are offloaded, oldest first, while more bytes than this lie on
                      bookies.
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
                    description: Producers of a segment at a time.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  publishBytesPerS:
                    description: "Payload bytes a second that may be published to a topic; 0: none."
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  publishMessagesPerS:
                    description: "Messages a second that may be published to a topic; 0: none."
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  retentionBytes:
                    description: Messages that every subscription has settled are kept up to so many bytes.
                    format: int64
                    maximum: 1.152921504606847e+18
                    minimum: 0.0
                    nullable: true
                    type: integer
                  retentionMs:
                    description: Messages that every subscription has settled are kept this long.
                    format: int64
                    maximum: 316224000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  subscriptionsMax:
                    description: Subscriptions of a topic.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  topicsMax:
                    description: Topics of each namespace; not a policy of a topic.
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
                type: object
              service:
                default:
                  type: ClusterIP
                description: Another spelling of listeners.grpc.service.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the Service, for load balancers.
                    type: object
                  type:
                    default: ClusterIP
                    description: ClusterIP, NodePort or LoadBalancer.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
              tiering:
                description: "Object storage for cold data; absent: none."
                nullable: true
                properties:
                  credentialsSecret:
                    description: "Secret whose keys become environment variables of the brokers: the provider's credentials and endpoint."
                    nullable: true
                    type: string
                  url:
                    description: s3://bucket/prefix, gs://bucket/prefix or az://container/prefix.
                    maxLength: 1024
                    pattern: ^(s3|gs|az)://\S+$
                    type: string
                required:
                - url
                type: object
              tls:
                description: "TLS on every link; absent: plain text."
                nullable: true
                properties:
                  bookieSecret:
                    description: Secret with tls.crt and tls.key, for geminga://NAME.NAMESPACE/bookie.
                    maxLength: 253
                    minLength: 1
                    type: string
                  brokerSecret:
                    description: >-
                      Secret with tls.crt and tls.key, for geminga://NAME.NAMESPACE/broker and
                      NAME-broker.NAMESPACE.svc.
                    maxLength: 253
                    minLength: 1
                    type: string
                  caConfigMap:
                    description: "ConfigMap with ca.crt: the CAs that members and the operator trust."
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                  clientCaSecret:
                    description: Secret with ca.crt, by which clients are known as cert:NAME.
                    nullable: true
                    type: string
                  clients:
                    default: require
                    description: The same for clients and metrics.
                    enum:
                    - prefer
                    - require
                    type: string
                  internal:
                    default: require
                    description: "Between brokers and bookies: prefer (plain text is taken too) or require. A cluster that runs goes through prefer."
                    enum:
                    - prefer
                    - require
                    type: string
                  publicSecret:
                    description: >-
                      Secret with tls.crt and tls.key from any CA, for clients that connect to its
                      DNS names.
                    nullable: true
                    type: string
                required:
                - bookieSecret
                - brokerSecret
                - caConfigMap
                type: object
            required:
            - etcd
            - image
            type: object
          status:
            description: What is known of a cluster.
            nullable: true
            properties:
              bookies:
                default: 0
                description: Bookies that are registered, of all pools.
                format: int32
                type: integer
              brokers:
                default:
                  ready: 0
                  replicas: 0
                  selector: ""
                  updated: 0
                description: The brokers.
                properties:
                  ready:
                    default: 0
                    description: Pods that serve.
                    format: int32
                    type: integer
                  replicas:
                    default: 0
                    description: Pods there are.
                    format: int32
                    type: integer
                  selector:
                    default: ""
                    description: Labels that select the pods.
                    type: string
                  updated:
                    default: 0
                    description: Pods of the present template.
                    format: int32
                    type: integer
                type: object
              clusterId:
                description: The id in the cluster's record.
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
                      description: Why, in a sentence.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that this is about.
                      format: int64
                      type: integer
                    reason:
                      description: Why, in one word.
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
                      - Deleting
                      type: string
                    status:
                      description: Whether it holds.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: What it is about.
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
                description: Policies of the cluster's level that this object has set.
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
              tlsThroughout:
                description: "Every broker has its certificate: clients can use https."
                type: boolean
              underReplicatedLedgers:
                default: 0
                description: Ledgers that lack copies.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: GemingaCluster
        type: object
        x-kubernetes-validations:
        - message: a cluster's name has at most 40 characters
          rule: size(self.metadata.name) <= 40
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.brokers.selector
        specReplicasPath: .spec.brokers.replicas
        statusReplicasPath: .status.brokers.replicas
      status: {}
{{- end }}
