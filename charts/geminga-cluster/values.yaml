# dev: one broker, three small bookies, topics created on first use.
# production: three brokers, three bookies with large volumes, reserved resources, an etcd of three members.
# Both store every message on three bookies and acknowledge after two have synced. Values below or on the command line override the preset.
preset: dev

# Enables TLS on every connection and requires a grant for every client. The operator changes a running cluster in stages.
secure: false

# Stops the brokers and then the bookies, and keeps their volumes. etcd keeps running.
stopped: false

# The Kubernetes namespaces whose teams may create a GemingaAccess, with the most that it may grant (docs/operate/kubernetes-applications.md):
#   shop: {scopes: [acme/shop], roles: [publish, consume]}
clientNamespaces: {}

# The operator's service account, which gets the rights that it needs in `clientNamespaces`.
operator:
  # Its namespace; empty: networkPolicy.operatorNamespace, or the release's.
  namespace: ""
  # Its name, which is that of the operator's release.
  serviceAccount: geminga-operator

# Certificates come from cert-manager (issuerRef), your own Secrets (brokerSecret, bookieSecret), or else a CA that a Job creates once.
tls:
  # TLS between nodes: prefer (plain text is also accepted) or require. Empty: require if `secure`, else no TLS.
  internal: ""
  # The same for clients and metrics. Empty: as `internal`.
  clients: ""
  # An issuer of cert-manager that is a CA for this cluster alone: name, kind, group.
  issuerRef: {}
  # Secret with ca.crt, tls.crt and tls.key; the certificate has the URI geminga://NAME.NAMESPACE/broker and the Service's names.
  brokerSecret: ""
  # The same with the URI geminga://NAME.NAMESPACE/bookie and the name NAME-bookie.NAMESPACE.svc.
  bookieSecret: ""
  # Secret with ca.crt, the CA that authenticates clients as cert:NAME.
  clientCaSecret: ""
  # Secret with tls.crt and tls.key from any CA. Brokers present it to clients that connect to one of its DNS names.
  publicSecret: ""
  # More names and addresses for the brokers' certificate, such as that of a load balancer.
  hosts: []

# Fields of GemingaCluster's spec.auth: mode (open, observe, on; absent: on if `secure`), admins, audience, issuers, weights,
# pulsarSecretKeys, pulsarPublicKeys, encryptionKeySecret (absent: NAME-encryption, which the operator generates).
auth: {}

# Name of the GemingaCluster, and the first part of every other name; empty: the release's. At most 40 characters.
fullnameOverride: ""

# Labels of every object of the release, and of its pods.
commonLabels: {}

# Annotations of every object of the release, and of its pods.
commonAnnotations: {}

# Image of brokers, bookies and the pod of `helm test`.
image:
  # Registry and name.
  repository: geminga
  # Empty: the chart's appVersion.
  tag: ""
  # Pins the image, as sha256:HASH. The tag may end with @sha256:HASH instead.
  digest: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
  # Names of Secrets with the registry's credentials, in the release's namespace; also for the bundled etcd.
  pullSecrets: []

# The metadata store: endpoints, or bundled.enabled. With neither, preset=production installs its own.
etcd:
  # Client URLs of an etcd that you run, such as http://etcd.etcd.svc:2379.
  endpoints: []
  # Prefix of every key; empty: /geminga/NAMESPACE/NAME/. It cannot be changed.
  prefix: ""
  # Secret with username and password.
  credentialsSecret: ""
  # Secret with ca.crt, for TLS without a client certificate.
  caSecret: ""
  # Secret with the client certificate in tls.crt and tls.key, and with ca.crt unless caSecret is set.
  tlsSecret: ""
  # The metadata and spec of a pod, merged into the pods of the chart's etcd. Their container is named etcd.
  podTemplate: {}
  # The etcd of preset=production: three members on three nodes, with TLS (docs/operate/kubernetes-etcd.md). Its image is bundled.image.
  production:
    # The volume of each member. It can grow, and stays when the release is uninstalled.
    storage:
      # Such as 16Gi.
      size: 16Gi
      # Empty: the default storage class. Choose one with fast syncs.
      storageClass: ""
    # Maximum size of its database in bytes; beyond it etcd refuses writes. At most a quarter of the volume.
    quotaBytes: 4294967296
    # Requests and limits of each member.
    resources:
      requests:
        cpu: 250m
        memory: 1Gi
  # For development only: one member, no backup. When its volume is lost, so is every message. preset=production refuses it.
  bundled:
    # Whether the chart installs etcd.
    enabled: false
    # An image with etcd on its PATH, of version 3.6 or later.
    image:
      # Registry and name.
      repository: quay.io/coreos/etcd
      # Image tag.
      tag: v3.7.2
      # Always, IfNotPresent or Never.
      pullPolicy: IfNotPresent
    # Its volume. It can grow, and stays when the release is uninstalled.
    storage:
      # Such as 4Gi.
      size: 4Gi
      # Empty: the default storage class.
      storageClass: ""
    # Maximum size of its database in bytes; beyond it etcd refuses writes. At most a quarter of the volume.
    quotaBytes: 1073741824
    # Requests and limits of its container.
    resources:
      requests:
        cpu: 50m
        memory: 128Mi

# Fields of GemingaCluster's spec.brokers, overriding the preset: replicas, resources, autoCreateTopics, drainGraceMs,
# config, podTemplate, httpHosts, nodeSelector.
# `replicas: external`, here and in a pool, leaves the number to `kubectl scale` or an autoscaler (docs/operate/gitops.md).
brokers: {}

# A HorizontalPodAutoscaler for the brokers, by their CPU use (docs/operate/balancing.md). It needs the metrics server.
brokerAutoscaler:
  # Creates it. `brokers.replicas` must not be a number.
  enabled: false
  # The least number of brokers.
  minReplicas: 3
  # The greatest number of brokers.
  maxReplicas: 10
  # The mean CPU use that it aims at, in percent of a broker's request.
  cpuPercent: 70

# Pools of bookies by name, each with fields of BookiePool's spec that override the preset: replicas, zone, storage, resources,
# config, podTemplate, nodeSelector. The pool NAME becomes RELEASE-NAME.
pools:
  # One pool is enough; one for each zone lets copies be spread over zones. `enabled: false` leaves a pool out. A pool
  # that is removed from the values is drained (docs/operate/kubernetes-maintenance.md).
  main: {}

# Three or more values of the node label topology.kubernetes.io/zone (docs/operate/kubernetes-zones.md). Each zone gets a pool of
# bookies instead of `main`, and brokers and etcd are spread over them.
zones: []

# Fields of each pool that `zones` creates, as under `pools`. Absent: the preset's, with one bookie.
zonePool: {}

# Fields of GemingaCluster's spec.ledgers: ensemble, writeQuorum, ackQuorum. Absent: 3, 3 and 2.
ledgers: {}

# The brokers' listeners by protocol, as in GemingaCluster's spec.listeners, with `enabled` to turn one on:
#   kafka: {enabled: true}    for clients inside Kubernetes (docs/clients/kafka.md)
#   kafka: {enabled: true, addressing: front, advertise: "kafka.example.com:9092", service: {type: LoadBalancer, annotations: {}}}
#   pulsar: {enabled: true}    on port 6650, with one address for all brokers (docs/clients/pulsar.md)
#   amqp: {enabled: true}    on port 5672, for RabbitMQ clients; `namespace` is the virtual host / (docs/clients/amqp.md)
#   amqp: {enabled: true, management: true}    with port 15672, which is the default for a ClusterIP Service
#   rocketmq: {enabled: true}    on port 9876, name server and broker for remoting clients; `advertise` as for Kafka (docs/clients/rocketmq-remoting.md)
#   grpc: {service: {type: LoadBalancer}}    always on, on port 8650; only `service` can be set
# `port` defaults to the protocol's usual port, Kafka's `namespace` (of short topic names) to public/default, `service.type` to ClusterIP.
# `service` also takes loadBalancerClass, loadBalancerSourceRanges, externalTrafficPolicy and nodePort.
listeners: {}

# Gateway API routes by protocol, each with parentRefs, hostnames and annotations (docs/operate/kubernetes-network.md):
#   grpc: {parentRefs: [{name: public, namespace: gateways}], hostnames: [geminga.example.com]}
routes: {}

# An Ingress or an HTTPRoute to the console and the REST API (docs/operate/kubernetes-network.md).
console:
  # The names that browsers use. They are added to brokers.httpHosts.
  hostnames: []
  # An Ingress: enabled, className, tlsSecret, annotations.
  ingress: {}
  # A Gateway API HTTPRoute: parentRefs, annotations.
  httpRoute: {}
  # Annotations of the Service NAME-console, which both lead to.
  serviceAnnotations: {}

# Allows a route, a load balancer or a node port although clients need no authentication. Everybody who reaches it is an administrator.
exposeWithoutAuthentication: false

# The IP versions of pods and Services, with that of the pods' main address first: [IPv6], or both for dual stack. Empty: IPv4.
ipFamilies: []

# The DNS domain of Kubernetes, for the full names of Services in certificates.
clusterDomain: cluster.local

# Alias of listeners.grpc.service.
service: {}

# Alias of listeners.kafka, whose `addressing` defaults to owners also with TLS.
kafka: {}

# Keeps the cluster's feature level from rising above this number, so that an upgrade can be rolled back
# (docs/operate/upgrade.md). 0: the operator holds the level after each change of image.
featureLevelMax: 0

# Upgrades and node drains: finalizeUpgradeAfterMs, evictUnderReplicated (docs/operate/kubernetes-maintenance.md).
maintenance: {}

# Object storage for cold data: url, credentialFilesSecret, caConfigMap. Empty: none.
tiering: {}

# Backups of etcd: url, intervalMs, credentialFilesSecret, caConfigMap. Empty: every 5 minutes to the object storage of `tiering`, if there is one.
backup: {}

# The chart's Jobs and CronJobs.
jobs:
  # The metadata and spec of a pod, merged into their pods (docs/operate/kubernetes-pods.md).
  podTemplate: {}

# The pod of `helm test`.
tests:
  # The metadata and spec of a pod, merged into it. Its container is named check.
  podTemplate: {}

# Whether pods leave their user and group ids to OpenShift: true, false, or auto (if the API server serves security.openshift.io).
openshift: auto

# Cluster-level policies in camel case, such as retentionMs and ttlMs. Times are numbers of milliseconds.
policies: {}

# A PodMonitor of the Prometheus operator for brokers and bookies. With `auth`, brokers are scraped with the key `token` of the Secret NAME-metrics.
podMonitor:
  # Needs the Prometheus operator's CRDs.
  enabled: false
  # Scrape interval.
  interval: 30s
  # More labels of the PodMonitor, if your Prometheus selects by them.
  labels: {}

# Alerts as a PrometheusRule; docs/operate/alerts.md says what to do on each. They read what `podMonitor` collects.
prometheusRule:
  # Needs the Prometheus operator's CRDs.
  enabled: false
  # More labels of the PrometheusRule, if your Prometheus selects by them.
  labels: {}

# Grafana dashboards in a ConfigMap.
dashboards:
  # Needs a Grafana that loads them, for example with its sidecar.
  enabled: false
  # Labels by which Grafana's sidecar finds the ConfigMap.
  labels:
    # The one that the sidecar looks for by default.
    grafana_dashboard: "1"
  # Its annotations, such as the folder.
  annotations: {}

# A NetworkPolicy that restricts access to the pods.
networkPolicy:
  # Needs a network that enforces NetworkPolicies.
  enabled: false
  # NetworkPolicy peers that may reach the brokers' listeners, besides the cluster itself, the operator and `helm test`; empty: all.
  clients: []
  # The operator's namespace; empty: the release's. It matters only with `clients`.
  operatorNamespace: ""
