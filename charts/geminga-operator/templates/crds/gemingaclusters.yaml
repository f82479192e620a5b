{{- /* Made by `cargo crds` from operator/src/crd. Do not edit. */}}
{{- define "operator/crds/gemingaclusters" }}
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
    - description: Ready brokers
      jsonPath: .status.brokers.ready
      name: Brokers
      type: integer
    - description: Registered bookies
      jsonPath: .status.bookies
      name: Bookies
      type: integer
    - jsonPath: .spec.image
      name: Image
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Reconciling")].message
      name: Message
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
        description: "A Geminga cluster: its brokers, its metadata store and its defaults. BookiePools refer to it by name."
        properties:
          spec:
            description: "A cluster: brokers under a Deployment; its bookies are BookiePools that name it."
            properties:
              auth:
                description: "Authentication and authorization; absent: everybody may do everything."
                nullable: true
                properties:
                  admins:
                    description: "Superusers: principals that are admins regardless of stored grants, in addition to the operator."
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
                  encryptionKeySecret:
                    description: |-
                      Secret whose entry `keys` encrypts users' RocketMQ secret keys; absent or empty: none. If it does not exist when it is first
                      named, the operator generates it.
                    maxLength: 253
                    nullable: true
                    pattern: ^([a-z0-9][-.a-z0-9]*)?$
                    type: string
                  issuers:
                    description: OIDC issuers whose tokens are accepted.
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
                          description: The public client id with which the console logs users in at this issuer.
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
                          description: The issuer URL, as it appears in its tokens.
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
                      open, observe (allows everything, and logs what would be denied) or "on", which
                      needs quotes in YAML.
                    enum:
                    - open
                    - observe
                    - "on"
                    type: string
                  pulsarPublicKeys:
                    description: The same for Pulsar's tokenPublicKey.
                    items:
                      description: One value of a Secret in the same namespace.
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
                    maxItems: 8
                    type: array
                  pulsarSecretKeys:
                    description: >-
                      Pulsar's tokenSecretKey files. A JWT that one of them signed logs in as the
                      user that its subject names.
                    items:
                      description: One value of a Secret in the same namespace.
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
                    maxItems: 8
                    type: array
                  weights:
                    additionalProperties:
                      maximum: 16.0
                      minimum: 1.0
                      type: integer
                    description: Fair-share weights of tenants, 1 to 16; other tenants have 1.
                    type: object
                type: object
              backup:
                description: "Backups of the metadata store; absent: every 5 minutes to the object storage of `tiering`, if there is one."
                nullable: true
                properties:
                  caConfigMap:
                    description: "ConfigMap with ca.crt, a private CA that verifies the store; absent: that of `tiering`."
                    nullable: true
                    type: string
                  credentialFilesSecret:
                    description: "Secret with the provider's credentials and endpoint; absent: that of `tiering`."
                    nullable: true
                    type: string
                  credentialsSecret:
                    description: "The older form of credentialFilesSecret: its keys become environment variables, which tiering and backups share."
                    nullable: true
                    type: string
                  intervalMs:
                    description: "The interval between backups; 0: no backups."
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
                  config:
                    description: >-
                      Settings of the brokers by key, such as log.level. Settings that another field
                      sets are refused.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  drainGraceMs:
                    default: 30000
                    description: "Graceful shutdown timeout: time after SIGTERM to hand topics to other brokers and finish accepted requests."
                    format: int64
                    maximum: 3600000.0
                    minimum: 1000.0
                    type: integer
                  httpHosts:
                    description: >-
                      Host names under which browsers may reach the brokers, such as an ingress's.
                      Requests from pages of other sites are refused.
                    items:
                      type: string
                    type: array
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels of nodes that brokers may run on.
                    type: object
                  podTemplate:
                    description: >-
                      The metadata and spec of a pod, merged into the brokers' pods. Their container
                      is named broker.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  preferClientZone:
                    description: |-
                      Whether the listeners' Services send a client to a broker of its own zone, if that has one. It keeps the payloads of diskless
                      topics in their zone, and needs Kubernetes 1.31. Brokers are then loaded as unevenly as the clients are spread.
                    type: boolean
                  replicas:
                    default: 1
                    description: >-
                      The number of brokers. They are stateless, so any number may be added or
                      removed.
                    format: int32
                    maximum: 1000.0
                    minimum: 0.0
                    type: integer
                  resources:
                    default: {}
                    description: Resource requests and limits of each broker.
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
                  zones:
                    description: |-
                      Zones that the brokers must be spread over evenly: values of the node label topology.kubernetes.io/zone. Empty: any zones,
                      evenly where possible.
                    items:
                      type: string
                    maxItems: 16
                    type: array
                type: object
              clientNamespaces:
                additionalProperties:
                  description: The most that the applications of a Kubernetes namespace may be granted.
                  properties:
                    roles:
                      description: "The roles that they may have; absent: view, publish, consume and declare."
                      items:
                        pattern: ^(view|publish|consume|declare|manage|autocreate|unsubscribe)$
                        type: string
                      maxItems: 8
                      type: array
                    scopes:
                      description: >-
                        The tenants (TENANT) and namespaces (TENANT/NS) within which their grants must
                        lie.
                      items:
                        pattern: ^[A-Za-z0-9._~-]{1,200}(/[A-Za-z0-9._~-]{1,200})?$
                        type: string
                      maxItems: 64
                      minItems: 1
                      type: array
                  required:
                  - scopes
                  type: object
                description: >-
                  The Kubernetes namespaces in which a GemingaAccess may name this cluster, each
                  with the most that it may be granted.
                type: object
              etcd:
                description: The metadata store.
                properties:
                  caSecret:
                    description: >-
                      Secret with ca.crt, which verifies etcd. Turns on TLS to etcd, without a client
                      certificate.
                    nullable: true
                    type: string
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
                      Secret with the client certificate in tls.crt and tls.key, and with ca.crt
                      unless caSecret is set. Turns on mTLS to etcd.
                    nullable: true
                    type: string
                required:
                - endpoints
                type: object
                x-kubernetes-validations:
                - message: the prefix of a cluster's keys cannot be changed
                  rule: self.prefix == oldSelf.prefix
              exposeWithoutAuthentication:
                description: "Whether a Service may become a LoadBalancer or a NodePort while authentication is not on; absent: true. With false, one that is already exposed stays so."
                nullable: true
                type: boolean
              featureLevelMax:
                description: "Keeps the cluster's feature level from rising above this number, so that an upgrade can be rolled back; absent: the operator holds it after each change of image."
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
                description: The image pull policy.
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
              ipFamilies:
                description: "The IP versions of pods and Services, with that of the pods' main address first: IPv6, or both for dual stack; absent: IPv4."
                items:
                  description: An IP version.
                  enum:
                  - IPv4
                  - IPv6
                  type: string
                maxItems: 2
                type: array
                x-kubernetes-validations:
                - message: name each IP version once
                  rule: size(self) < 2 || self[0] != self[1]
              kafka:
                description: Another spelling of listeners.kafka.
                nullable: true
                properties:
                  addressing:
                    description: The addresses that brokers advertise to clients.
                    enum:
                    - owners
                    - front
                    nullable: true
                    type: string
                  advertise:
                    description: "With front: the advertised HOST:PORT; absent: that of the Service NAME-PROTOCOL. The brokers' certificate must have the host."
                    maxLength: 259
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: write it as HOST:PORT, such as kafka.example:9092
                      rule: >-
                        self.matches(r'^([A-Za-z0-9][-.A-Za-z0-9]*|\[[0-9A-Fa-f:.]+\]):[1-9][0-9]{0,4}$') && int(self.substring(self.lastIndexOf(':') + 1)) <= 65535
                  management:
                    description: "Only for AMQP. true: the pods and the Service have port 15672, with RabbitMQ's management API. false: that API is off."
                    nullable: true
                    type: boolean
                  namespace:
                    default: public/default
                    description: >-
                      The Geminga namespace, tenant/namespace, of the topics that Kafka clients name,
                      or of AMQP's virtual host `/`. Pulsar clients name their own.
                    maxLength: 401
                    minLength: 3
                    pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                    type: string
                  port:
                    description: "The port of the pods and of the Service; absent: the protocol's usual port, 9092 for Kafka, 6650 for Pulsar, 5672 for AMQP and 9876 for RocketMQ."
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
                      externalTrafficPolicy:
                        description: The nodes that accept a Service's traffic from outside.
                        enum:
                        - Cluster
                        - Local
                        nullable: true
                        type: string
                      loadBalancerClass:
                        description: "The implementation of the load balancer; absent: the cloud's default. Kubernetes cannot change it on a load balancer."
                        maxLength: 317
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        description: "The client addresses that the load balancer accepts, such as 192.0.2.0/24; absent: all."
                        items:
                          pattern: ^[0-9A-Fa-f:.]+/[0-9]{1,3}$
                          type: string
                        maxItems: 256
                        type: array
                      nodePort:
                        description: "The port on every node; absent: Kubernetes chooses one."
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      type:
                        default: ClusterIP
                        description: ClusterIP, NodePort or LoadBalancer.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: loadBalancerClass and loadBalancerSourceRanges need the type LoadBalancer
                      rule: >-
                        self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) ||
                        has(self.loadBalancerSourceRanges))
                    - message: externalTrafficPolicy and nodePort need the type NodePort or LoadBalancer
                      rule: >-
                        self.type != 'ClusterIP' || !(has(self.externalTrafficPolicy) ||
                        has(self.nodePort))
                type: object
                x-kubernetes-validations:
                - message: "advertise is one address for all brokers: set addressing to front, or leave advertise out"
                  rule: "!has(self.advertise) || (has(self.addressing) && self.addressing == 'front')"
                - message: "brokers use 8650 for gRPC and 8651 for metrics: choose another port"
                  rule: "!has(self.port) || !(self.port in [8650, 8651])"
              ledgers:
                default:
                  ackQuorum: 2
                  ensemble: 3
                  writeQuorum: 3
                description: "Ledger replication: ensemble size, write quorum and ack quorum."
                properties:
                  ackQuorum:
                    default: 2
                    description: "Ack quorum: the number of copies that must be synced to disk before the producer gets a receipt."
                    format: int32
                    maximum: 100.0
                    minimum: 2.0
                    type: integer
                  ensemble:
                    default: 3
                    description: "Ensemble size: the number of bookies that a ledger is striped over."
                    format: int32
                    maximum: 100.0
                    minimum: 2.0
                    type: integer
                  writeQuorum:
                    default: 3
                    description: "Write quorum (replication factor): the number of copies of each entry."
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
                  amqp:
                    description: "The listener for AMQP 0-9-1 (RabbitMQ) clients; absent: none. It takes neither addressing nor advertise."
                    nullable: true
                    properties:
                      addressing:
                        description: The addresses that brokers advertise to clients.
                        enum:
                        - owners
                        - front
                        nullable: true
                        type: string
                      advertise:
                        description: "With front: the advertised HOST:PORT; absent: that of the Service NAME-PROTOCOL. The brokers' certificate must have the host."
                        maxLength: 259
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: write it as HOST:PORT, such as kafka.example:9092
                          rule: >-
                            self.matches(r'^([A-Za-z0-9][-.A-Za-z0-9]*|\[[0-9A-Fa-f:.]+\]):[1-9][0-9]{0,4}$') && int(self.substring(self.lastIndexOf(':') + 1)) <= 65535
                      management:
                        description: "Only for AMQP. true: the pods and the Service have port 15672, with RabbitMQ's management API. false: that API is off."
                        nullable: true
                        type: boolean
                      namespace:
                        default: public/default
                        description: >-
                          The Geminga namespace, tenant/namespace, of the topics that Kafka clients name,
                          or of AMQP's virtual host `/`. Pulsar clients name their own.
                        maxLength: 401
                        minLength: 3
                        pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                        type: string
                      port:
                        description: "The port of the pods and of the Service; absent: the protocol's usual port, 9092 for Kafka, 6650 for Pulsar, 5672 for AMQP and 9876 for RocketMQ."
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
                          externalTrafficPolicy:
                            description: The nodes that accept a Service's traffic from outside.
                            enum:
                            - Cluster
                            - Local
                            nullable: true
                            type: string
                          loadBalancerClass:
                            description: "The implementation of the load balancer; absent: the cloud's default. Kubernetes cannot change it on a load balancer."
                            maxLength: 317
                            minLength: 1
                            nullable: true
                            type: string
                          loadBalancerSourceRanges:
                            description: "The client addresses that the load balancer accepts, such as 192.0.2.0/24; absent: all."
                            items:
                              pattern: ^[0-9A-Fa-f:.]+/[0-9]{1,3}$
                              type: string
                            maxItems: 256
                            type: array
                          nodePort:
                            description: "The port on every node; absent: Kubernetes chooses one."
                            format: int32
                            maximum: 65535.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          type:
                            default: ClusterIP
                            description: ClusterIP, NodePort or LoadBalancer.
                            enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: loadBalancerClass and loadBalancerSourceRanges need the type LoadBalancer
                          rule: >-
                            self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) ||
                            has(self.loadBalancerSourceRanges))
                        - message: externalTrafficPolicy and nodePort need the type NodePort or LoadBalancer
                          rule: >-
                            self.type != 'ClusterIP' || !(has(self.externalTrafficPolicy) ||
                            has(self.nodePort))
                    type: object
                    x-kubernetes-validations:
                    - message: "advertise is one address for all brokers: set addressing to front, or leave advertise out"
                      rule: "!has(self.advertise) || (has(self.addressing) && self.addressing == 'front')"
                    - message: "brokers use 8650 for gRPC and 8651 for metrics: choose another port"
                      rule: "!has(self.port) || !(self.port in [8650, 8651])"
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
                          externalTrafficPolicy:
                            description: The nodes that accept a Service's traffic from outside.
                            enum:
                            - Cluster
                            - Local
                            nullable: true
                            type: string
                          loadBalancerClass:
                            description: "The implementation of the load balancer; absent: the cloud's default. Kubernetes cannot change it on a load balancer."
                            maxLength: 317
                            minLength: 1
                            nullable: true
                            type: string
                          loadBalancerSourceRanges:
                            description: "The client addresses that the load balancer accepts, such as 192.0.2.0/24; absent: all."
                            items:
                              pattern: ^[0-9A-Fa-f:.]+/[0-9]{1,3}$
                              type: string
                            maxItems: 256
                            type: array
                          nodePort:
                            description: "The port on every node; absent: Kubernetes chooses one."
                            format: int32
                            maximum: 65535.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          type:
                            default: ClusterIP
                            description: ClusterIP, NodePort or LoadBalancer.
                            enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: loadBalancerClass and loadBalancerSourceRanges need the type LoadBalancer
                          rule: >-
                            self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) ||
                            has(self.loadBalancerSourceRanges))
                        - message: externalTrafficPolicy and nodePort need the type NodePort or LoadBalancer
                          rule: >-
                            self.type != 'ClusterIP' || !(has(self.externalTrafficPolicy) ||
                            has(self.nodePort))
                    type: object
                  kafka:
                    description: "The listener for Kafka clients; absent: none."
                    nullable: true
                    properties:
                      addressing:
                        description: The addresses that brokers advertise to clients.
                        enum:
                        - owners
                        - front
                        nullable: true
                        type: string
                      advertise:
                        description: "With front: the advertised HOST:PORT; absent: that of the Service NAME-PROTOCOL. The brokers' certificate must have the host."
                        maxLength: 259
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: write it as HOST:PORT, such as kafka.example:9092
                          rule: >-
                            self.matches(r'^([A-Za-z0-9][-.A-Za-z0-9]*|\[[0-9A-Fa-f:.]+\]):[1-9][0-9]{0,4}$') && int(self.substring(self.lastIndexOf(':') + 1)) <= 65535
                      management:
                        description: "Only for AMQP. true: the pods and the Service have port 15672, with RabbitMQ's management API. false: that API is off."
                        nullable: true
                        type: boolean
                      namespace:
                        default: public/default
                        description: >-
                          The Geminga namespace, tenant/namespace, of the topics that Kafka clients name,
                          or of AMQP's virtual host `/`. Pulsar clients name their own.
                        maxLength: 401
                        minLength: 3
                        pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                        type: string
                      port:
                        description: "The port of the pods and of the Service; absent: the protocol's usual port, 9092 for Kafka, 6650 for Pulsar, 5672 for AMQP and 9876 for RocketMQ."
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
                          externalTrafficPolicy:
                            description: The nodes that accept a Service's traffic from outside.
                            enum:
                            - Cluster
                            - Local
                            nullable: true
                            type: string
                          loadBalancerClass:
                            description: "The implementation of the load balancer; absent: the cloud's default. Kubernetes cannot change it on a load balancer."
                            maxLength: 317
                            minLength: 1
                            nullable: true
                            type: string
                          loadBalancerSourceRanges:
                            description: "The client addresses that the load balancer accepts, such as 192.0.2.0/24; absent: all."
                            items:
                              pattern: ^[0-9A-Fa-f:.]+/[0-9]{1,3}$
                              type: string
                            maxItems: 256
                            type: array
                          nodePort:
                            description: "The port on every node; absent: Kubernetes chooses one."
                            format: int32
                            maximum: 65535.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          type:
                            default: ClusterIP
                            description: ClusterIP, NodePort or LoadBalancer.
                            enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: loadBalancerClass and loadBalancerSourceRanges need the type LoadBalancer
                          rule: >-
                            self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) ||
                            has(self.loadBalancerSourceRanges))
                        - message: externalTrafficPolicy and nodePort need the type NodePort or LoadBalancer
                          rule: >-
                            self.type != 'ClusterIP' || !(has(self.externalTrafficPolicy) ||
                            has(self.nodePort))
                    type: object
                    x-kubernetes-validations:
                    - message: "advertise is one address for all brokers: set addressing to front, or leave advertise out"
                      rule: "!has(self.advertise) || (has(self.addressing) && self.addressing == 'front')"
                    - message: "brokers use 8650 for gRPC and 8651 for metrics: choose another port"
                      rule: "!has(self.port) || !(self.port in [8650, 8651])"
                  pulsar:
                    description: "The listener for Pulsar clients; absent: none."
                    nullable: true
                    properties:
                      addressing:
                        description: The addresses that brokers advertise to clients.
                        enum:
                        - owners
                        - front
                        nullable: true
                        type: string
                      advertise:
                        description: "With front: the advertised HOST:PORT; absent: that of the Service NAME-PROTOCOL. The brokers' certificate must have the host."
                        maxLength: 259
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: write it as HOST:PORT, such as kafka.example:9092
                          rule: >-
                            self.matches(r'^([A-Za-z0-9][-.A-Za-z0-9]*|\[[0-9A-Fa-f:.]+\]):[1-9][0-9]{0,4}$') && int(self.substring(self.lastIndexOf(':') + 1)) <= 65535
                      management:
                        description: "Only for AMQP. true: the pods and the Service have port 15672, with RabbitMQ's management API. false: that API is off."
                        nullable: true
                        type: boolean
                      namespace:
                        default: public/default
                        description: >-
                          The Geminga namespace, tenant/namespace, of the topics that Kafka clients name,
                          or of AMQP's virtual host `/`. Pulsar clients name their own.
                        maxLength: 401
                        minLength: 3
                        pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                        type: string
                      port:
                        description: "The port of the pods and of the Service; absent: the protocol's usual port, 9092 for Kafka, 6650 for Pulsar, 5672 for AMQP and 9876 for RocketMQ."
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
                          externalTrafficPolicy:
                            description: The nodes that accept a Service's traffic from outside.
                            enum:
                            - Cluster
                            - Local
                            nullable: true
                            type: string
                          loadBalancerClass:
                            description: "The implementation of the load balancer; absent: the cloud's default. Kubernetes cannot change it on a load balancer."
                            maxLength: 317
                            minLength: 1
                            nullable: true
                            type: string
                          loadBalancerSourceRanges:
                            description: "The client addresses that the load balancer accepts, such as 192.0.2.0/24; absent: all."
                            items:
                              pattern: ^[0-9A-Fa-f:.]+/[0-9]{1,3}$
                              type: string
                            maxItems: 256
                            type: array
                          nodePort:
                            description: "The port on every node; absent: Kubernetes chooses one."
                            format: int32
                            maximum: 65535.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          type:
                            default: ClusterIP
                            description: ClusterIP, NodePort or LoadBalancer.
                            enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: loadBalancerClass and loadBalancerSourceRanges need the type LoadBalancer
                          rule: >-
                            self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) ||
                            has(self.loadBalancerSourceRanges))
                        - message: externalTrafficPolicy and nodePort need the type NodePort or LoadBalancer
                          rule: >-
                            self.type != 'ClusterIP' || !(has(self.externalTrafficPolicy) ||
                            has(self.nodePort))
                    type: object
                    x-kubernetes-validations:
                    - message: "advertise is one address for all brokers: set addressing to front, or leave advertise out"
                      rule: "!has(self.advertise) || (has(self.addressing) && self.addressing == 'front')"
                    - message: "brokers use 8650 for gRPC and 8651 for metrics: choose another port"
                      rule: "!has(self.port) || !(self.port in [8650, 8651])"
                  rocketmq:
                    description: "The name server and broker for RocketMQ's remoting clients; absent: none. Its addressing is always front."
                    nullable: true
                    properties:
                      addressing:
                        description: The addresses that brokers advertise to clients.
                        enum:
                        - owners
                        - front
                        nullable: true
                        type: string
                      advertise:
                        description: "With front: the advertised HOST:PORT; absent: that of the Service NAME-PROTOCOL. The brokers' certificate must have the host."
                        maxLength: 259
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: write it as HOST:PORT, such as kafka.example:9092
                          rule: >-
                            self.matches(r'^([A-Za-z0-9][-.A-Za-z0-9]*|\[[0-9A-Fa-f:.]+\]):[1-9][0-9]{0,4}$') && int(self.substring(self.lastIndexOf(':') + 1)) <= 65535
                      management:
                        description: "Only for AMQP. true: the pods and the Service have port 15672, with RabbitMQ's management API. false: that API is off."
                        nullable: true
                        type: boolean
                      namespace:
                        default: public/default
                        description: >-
                          The Geminga namespace, tenant/namespace, of the topics that Kafka clients name,
                          or of AMQP's virtual host `/`. Pulsar clients name their own.
                        maxLength: 401
                        minLength: 3
                        pattern: ^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$
                        type: string
                      port:
                        description: "The port of the pods and of the Service; absent: the protocol's usual port, 9092 for Kafka, 6650 for Pulsar, 5672 for AMQP and 9876 for RocketMQ."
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
                          externalTrafficPolicy:
                            description: The nodes that accept a Service's traffic from outside.
                            enum:
                            - Cluster
                            - Local
                            nullable: true
                            type: string
                          loadBalancerClass:
                            description: "The implementation of the load balancer; absent: the cloud's default. Kubernetes cannot change it on a load balancer."
                            maxLength: 317
                            minLength: 1
                            nullable: true
                            type: string
                          loadBalancerSourceRanges:
                            description: "The client addresses that the load balancer accepts, such as 192.0.2.0/24; absent: all."
                            items:
                              pattern: ^[0-9A-Fa-f:.]+/[0-9]{1,3}$
                              type: string
                            maxItems: 256
                            type: array
                          nodePort:
                            description: "The port on every node; absent: Kubernetes chooses one."
                            format: int32
                            maximum: 65535.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          type:
                            default: ClusterIP
                            description: ClusterIP, NodePort or LoadBalancer.
                            enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: loadBalancerClass and loadBalancerSourceRanges need the type LoadBalancer
                          rule: >-
                            self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) ||
                            has(self.loadBalancerSourceRanges))
                        - message: externalTrafficPolicy and nodePort need the type NodePort or LoadBalancer
                          rule: >-
                            self.type != 'ClusterIP' || !(has(self.externalTrafficPolicy) ||
                            has(self.nodePort))
                    type: object
                    x-kubernetes-validations:
                    - message: "advertise is one address for all brokers: set addressing to front, or leave advertise out"
                      rule: "!has(self.advertise) || (has(self.addressing) && self.addressing == 'front')"
                    - message: "brokers use 8650 for gRPC and 8651 for metrics: choose another port"
                      rule: "!has(self.port) || !(self.port in [8650, 8651])"
                type: object
              maintenance:
                description: Upgrades and node drains.
                nullable: true
                properties:
                  evictUnderReplicated:
                    default: false
                    description: Lets a node drain evict a bookie while ledgers lack copies.
                    type: boolean
                  finalizeUpgradeAfterMs:
                    description: "The time for which a finished upgrade can be rolled back before the feature level rises; absent: a day. featureLevelMax overrides it."
                    format: int64
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              openshift:
                description: |-
                  Whether pods leave their user and group ids to the platform, as OpenShift requires; absent: true if the API server serves
                  security.openshift.io.
                nullable: true
                type: boolean
              policies:
                description: >-
                  Cluster-level policies, which apply unless a tenant, namespace or topic
                  overrides them.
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
                  externalTrafficPolicy:
                    description: The nodes that accept a Service's traffic from outside.
                    enum:
                    - Cluster
                    - Local
                    nullable: true
                    type: string
                  loadBalancerClass:
                    description: "The implementation of the load balancer; absent: the cloud's default. Kubernetes cannot change it on a load balancer."
                    maxLength: 317
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: "The client addresses that the load balancer accepts, such as 192.0.2.0/24; absent: all."
                    items:
                      pattern: ^[0-9A-Fa-f:.]+/[0-9]{1,3}$
                      type: string
                    maxItems: 256
                    type: array
                  nodePort:
                    description: "The port on every node; absent: Kubernetes chooses one."
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  type:
                    default: ClusterIP
                    description: ClusterIP, NodePort or LoadBalancer.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
                x-kubernetes-validations:
                - message: loadBalancerClass and loadBalancerSourceRanges need the type LoadBalancer
                  rule: >-
                    self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) ||
                    has(self.loadBalancerSourceRanges))
                - message: externalTrafficPolicy and nodePort need the type NodePort or LoadBalancer
                  rule: >-
                    self.type != 'ClusterIP' || !(has(self.externalTrafficPolicy) ||
                    has(self.nodePort))
              stopped:
                description: Stops the brokers and then the bookies, and keeps their volumes.
                type: boolean
              tiering:
                description: "Object storage for cold data; absent: none."
                nullable: true
                properties:
                  caConfigMap:
                    description: ConfigMap with ca.crt, a private CA that verifies the store.
                    nullable: true
                    type: string
                  credentialFilesSecret:
                    description: >-
                      Secret with the provider's credentials and endpoint, under keys such as
                      AWS_ACCESS_KEY_ID. Changes apply without a restart.
                    nullable: true
                    type: string
                  credentialsSecret:
                    description: "The older form of credentialFilesSecret: its keys become environment variables, which tiering and backups share."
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
                description: "TLS on every connection; absent: plaintext."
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
                    description: "ConfigMap with ca.crt: the CAs that brokers, bookies and the operator trust."
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                  clientCaSecret:
                    description: Secret with ca.crt, for mTLS authentication of clients as cert:NAME.
                    nullable: true
                    type: string
                  clients:
                    default: require
                    description: "TLS for clients and metrics: prefer or require."
                    enum:
                    - prefer
                    - require
                    type: string
                  internal:
                    default: require
                    description: "TLS between brokers and bookies: prefer (plaintext is also accepted) or require. The operator takes a running cluster through prefer."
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
            default:
              observedGeneration: -1
            description: The observed state of a cluster.
            nullable: true
            properties:
              bookies:
                default: 0
                description: The number of registered bookies in all pools.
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
                    description: The number of ready pods.
                    format: int32
                    type: integer
                  replicas:
                    default: 0
                    description: The number of pods.
                    format: int32
                    type: integer
                  selector:
                    default: ""
                    description: Labels that select the pods.
                    type: string
                  updated:
                    default: 0
                    description: The number of pods with the current template.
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
              deletedPools:
                description: Deleted pools whose bookies are being drained.
                items:
                  description: A deleted pool whose bookies are being drained.
                  properties:
                    clusterId:
                      description: The cluster that its bookies belong to.
                      nullable: true
                      type: string
                    drains:
                      description: The bookies that the operator is draining.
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
                    name:
                      description: The name of the pool.
                      type: string
                    sinceMs:
                      default: 0
                      description: The time at which the operator noticed the deletion.
                      format: int64
                      type: integer
                  required:
                  - name
                  type: object
                type: array
              evictionsBlocked:
                description: The reason why a node drain cannot evict a bookie now, if any.
                type: string
              managedPolicies:
                description: The cluster-level policies that this object has set.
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
              security:
                description: The TLS and authentication that pods get now.
                nullable: true
                properties:
                  audiences:
                    description: >-
                      The audiences of all brokers. A token that every broker must accept needs them
                      all.
                    items:
                      type: string
                    type: array
                  auth:
                    description: As spec.auth. It is kept until no broker authenticates.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  tls:
                    description: As spec.tls. It is kept until no pod has TLS.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
              tlsThroughout:
                description: "Every broker has its certificate: clients can use https."
                type: boolean
              underReplicatedLedgers:
                default: 0
                description: The number of under-replicated ledgers.
                format: int64
                type: integer
              upgrade:
                default:
                  featureLevel: 0
                description: The feature level, and the state of upgrades.
                properties:
                  brokerImage:
                    description: The image of the brokers. Bookies return to it if the spec's image is refused.
                    type: string
                  featureLevel:
                    default: 0
                    description: "The cluster's feature level; 0: unknown."
                    format: int64
                    type: integer
                  finishedAtMs:
                    description: >-
                      The time at which the last broker was upgraded, while the operator holds the
                      level.
                    format: int64
                    nullable: true
                    type: integer
                  heldFeatureLevel:
                    description: The level that the brokers hold, so that an upgrade can be rolled back.
                    format: int32
                    nullable: true
                    type: integer
                  images:
                    description: The last images that ran without a hold, oldest first.
                    items:
                      description: An image and its highest feature level.
                      properties:
                        featureLevel:
                          description: The highest level that the cluster reached with it.
                          format: int64
                          type: integer
                        image:
                          description: The image, as in the spec.
                          type: string
                      required:
                      - featureLevel
                      - image
                      type: object
                    type: array
                  operatorVersion:
                    description: The operator version whose pod templates this cluster gets.
                    type: string
                  rollsForOperator:
                    description: Pods are being replaced because the operator was upgraded. Other clusters wait.
                    type: boolean
                type: object
              zones:
                description: Whether the copies of new messages lie in different zones.
                nullable: true
                properties:
                  message:
                    default: ""
                    description: The reason, as a sentence.
                    type: string
                  redundant:
                    default: false
                    description: >-
                      Every copy of a new entry lies in another zone, and writes continue without any
                      one zone.
                    type: boolean
                type: object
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
{{ end }}
{{- include "geminga.objects" (list . "operator/crds/gemingaclusters") -}}
