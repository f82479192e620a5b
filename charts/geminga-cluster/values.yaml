# dev: one broker, three small bookies, topics created on first use.
# production: three brokers, three bookies with large volumes, reserved resources, an etcd of three members.
# Both store every message on three bookies and acknowledge after two have synced. Values below or on the command line override the preset.
preset: dev

# Enables TLS on every connection and requires a grant for every client. The operator changes a running cluster in stages.
secure: false

# Stops the brokers and then the bookies, and keeps their volumes. etcd keeps running.
# A stopped cluster takes any change of TLS or authentication without stages.
stopped: false

# The Kubernetes namespaces whose teams may create a GemingaAccess, with the most that it may grant (docs/operate/kubernetes-applications.md):
#   shop: {scopes: [acme/shop], roles: [publish, consume]}
# Without `roles`, it may grant view, publish, consume and declare. The operator gets a Role in each namespace, with access to its Secrets.
# You need the right to create ClusterRoles: one lets the operator see whether the namespaces exist, and one adds GemingaAccess to the roles
# edit and admin. If you remove a namespace, its access is revoked, but its Secrets and the objects' last status stay.
# A writable cluster also applies these limits to the users that it copied as a standby. It leaves those of other namespaces for you to delete.
clientNamespaces: {}

# The operator's service account, which gets the rights that it needs in `clientNamespaces`.
operator:
  # Its namespace; empty: networkPolicy.operatorNamespace, or the release's.
  namespace: ""
  # Its name, which is that of the operator's release.
  serviceAccount: geminga-operator

# Certificates come from cert-manager (issuerRef), your own Secrets (brokerSecret, bookieSecret), or else a CA that a Job creates once.
# That CA is in the Secret NAME-ca, and a daily CronJob renews its certificates. If that Secret is lost, delete the Secrets NAME-*-tls to get a new CA.
tls:
  # TLS between nodes: prefer (plain text is also accepted) or require. Empty: require if `secure`, else no TLS.
  internal: ""
  # The same for clients and metrics. Empty: as `internal`.
  clients: ""
  # An issuer of cert-manager that is a CA for this cluster alone: name, kind, group.
  # Its users can impersonate a broker. It must fill in ca.crt, and its CA must keep its key (rotationPolicy: Never) and last for years.
  issuerRef: {}
  # Secret with ca.crt, tls.crt and tls.key; the certificate has the URI geminga://NAME.NAMESPACE/broker and the Service's names.
  # It is for server and client use. Add the listeners' Services, the hosts of `advertise` and, for `addressing: owners`,
  # *.NAME-broker-pods.NAMESPACE.svc. Another Secret replaces the pods once. If another CA issued it, first add that CA to the ConfigMap NAME-ca.
  brokerSecret: ""
  # The same with the URI geminga://NAME.NAMESPACE/bookie and the name NAME-bookie.NAMESPACE.svc.
  bookieSecret: ""
  # Secret with ca.crt, the CA that authenticates clients as cert:NAME.
  clientCaSecret: ""
  # Secret with tls.crt and tls.key from any CA. Brokers present it to clients that connect to one of its DNS names.
  # It must not cover NAME-broker.NAMESPACE.svc, because for that name the operator trusts only the cluster's CA.
  publicSecret: ""
  # More names and addresses for the brokers' certificate, such as that of a load balancer.
  hosts: []

# Fields of GemingaCluster's spec.auth: mode (open, observe, on; absent: on if `secure`), admins, audience, issuers, weights,
# pulsarSecretKeys, pulsarPublicKeys, encryptionKeySecret (absent: NAME-encryption, which the operator generates).
# issuers: [{name: corp, url: "https://corp.example/", audience: "https://mq.example.com", clientId: CONSOLE_ID}]
#   pulsarPublicKeys: [{name: pulsar-token-asymmetric-key, key: PUBLICKEY}]    accepts the JWTs that Pulsar's clients already have
# If you change `audience`, give clients' tokens both audiences until the brokers are replaced.
auth: {}

# Name of the GemingaCluster, and the first part of every other name; empty: the release's. At most 40 characters.
fullnameOverride: ""

# Labels of every object of the release, and of its pods.
# A change, here or in commonAnnotations, restarts the pods. Volume claims get neither, nor do other objects that the operator or a Job creates.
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
  # Under Argo CD set `tag` too, or a newer chart restarts the pods.
  digest: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
  # Names of Secrets with the registry's credentials, in the release's namespace; also for the bundled etcd.
  pullSecrets: []

# The metadata store: endpoints, or bundled.enabled. With neither, preset=production installs its own.
etcd:
  # Client URLs of an etcd that you run, such as http://etcd.etcd.svc:2379.
  # After a change to other hosts, working brokers keep the old ones until a bookie is ready with the new ones, so that they cannot found
  # a second cluster on an empty etcd. If the old hosts are gone, the pods are replaced without that wait.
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
    # The volume of each member. It can grow, and stays when the release is uninstalled. To grow it, Helm needs the right to get the storage class.
    # `helm rollback` leaves the claims as large as they are, but a member that you replace afterwards gets that revision's size.
    # Argo CD cannot sync a new size: commit it, expand the claims yourself, delete the StatefulSet NAME-etcd-ha with --cascade=orphan, and sync again.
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
    # Its volume. It can grow like those of `production`, and stays when the release is uninstalled. Its StatefulSet is NAME-etcd.
    # A new claim starts with the first size, and grows with the next upgrade.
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
# config, podTemplate, httpHosts, nodeSelector, preferClientZone.
# `preferClientZone: true` makes the listeners' Services lead to a broker of the caller's zone, for diskless topics (docs/operate/diskless.md).
# `replicas: external`, here and in a pool, leaves the number to `kubectl scale` or an autoscaler (docs/operate/kubernetes-applications.md).
# A new cluster then starts with 1 broker, and a new pool with 3 bookies. Without `replicas` the preset's number applies at first, and Helm and
# Flux keep a later change. With a number, Flux overrides such a change, and Helm may need --force-conflicts. `helm rollback` applies the earlier numbers.
# `resources` are merged with the preset's: a request above its limit raises that limit, and a limit below its request lowers that request.
# `config` takes the keys of docs/reference/configuration.md. A value that only the server can check stops the first new pod (PodFailing).
# `podTemplate` is merged field by field, and its containers by name. An item of env, volumes, volumeMounts, ports or imagePullSecrets replaces
# the one with its name, path or port, or is added; envFrom is always added. Any other list replaces the default. A template cannot change the
# built-in labels, or a broker's or bookie's image, command, GEMINGA_ variables or data volume.
# Choose nodes with a nodeSelector, because a required node affinity or topologySpreadConstraints would replace the spread over zones.
brokers: {}

# A HorizontalPodAutoscaler for the brokers, by their CPU use. It needs the metrics server,
# and more than the CPU request of preset=dev. Under GitOps, see `replicas: external` above.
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
# If you raise bookie.drain_grace_ms above 30 seconds, raise terminationGracePeriodSeconds (45) in the pool's podTemplate too.
# If a reinstall leaves volumes without their pool (PoolMissing), create the pool again with the same storage, and with `replicas: 0` to drain it.
pools:
  # One pool is enough; one for each zone lets copies be spread over zones. `enabled: false` leaves a pool out. A pool
  # that is removed from the values is drained (docs/operate/kubernetes.md).
  main: {}

# Three or more values of the node label topology.kubernetes.io/zone (docs/operate/kubernetes.md). Each zone gets a pool of
# bookies instead of `main`, and brokers and etcd are spread over them.
# From Kubernetes 1.35 on, a broker knows its zone, and catches up from a bookie there. Any pod can then take GEMINGA_ZONE from that label.
# To add zones to a running cluster, upgrade with `zones` and pools.main.enabled=true. When the new pools are ready, set pools.main.replicas=0,
# which drains the old one, and after the drain pools.main.enabled=false. If an etcd member stays Pending, replace it (docs/operate/kubernetes-etcd.md).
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
#   rocketmq: {enabled: true}    on port 9876, name server and broker for remoting clients; `advertise` as for Kafka (docs/clients/rocketmq.md)
#   grpc: {service: {type: LoadBalancer}}    always on, on port 8650; only `service` can be set
# `port` defaults to the protocol's usual port, Kafka's `namespace` (of short topic names) to public/default, `service.type` to ClusterIP.
# `service` also takes loadBalancerClass, loadBalancerSourceRanges, externalTrafficPolicy and nodePort.
# Kafka's `addressing` defaults to front with TLS, which is one address for all brokers. Without TLS it defaults to owners, which saves a hop
# but works only inside Kubernetes. Combine owners with TLS only if your DNS is CoreDNS without endpoint_pod_names, so not on GKE.
# The chart adds the host of `advertise` to the certificate. RocketMQ's clients inside Kubernetes are sent there too: if pods cannot reach it,
# use a name that the DNS of Kubernetes resolves to the Service, with the same port. For browsers, add a load balancer's name to brokers.httpHosts.
# With TLS, set amqp.port to 5671 if your URLs have no port. AMQP's exclusive queues keep up to 4 GiB in an emptyDir, so request
# ephemeral-storage in brokers.resources.
listeners: {}

# Gateway API routes by protocol, each with parentRefs, hostnames and annotations (docs/operate/kubernetes-access.md):
#   grpc: {parentRefs: [{name: public, namespace: gateways}], hostnames: [geminga.example.com]}
# kafka: {parentRefs: [{name: public, namespace: gateways}]}    its host name is that of listeners.kafka.advertise
# The Gateway's allowedRoutes must admit the release's namespace. With TLS a route is a TLSRoute, and several protocols can share a Passthrough
# listener under different names. Without TLS it is a TCPRoute, which needs a listener of its own. RocketMQ always gets a TCPRoute, because its
# Java client sends no server name.
routes: {}

# An Ingress or an HTTPRoute to the console and the REST API (docs/operate/kubernetes-access.md).
console:
  # The names that browsers use. They are added to brokers.httpHosts, so a change restarts the brokers.
  hostnames: []
  # An Ingress: enabled, className, tlsSecret, annotations.
  # With TLS it gets ingress-nginx's annotation for HTTPS, which does not verify the brokers. To verify them, or for another controller, put the
  # CA (NAME-ca) and the server name NAME-broker.NAMESPACE.svc into its annotations, or into serviceAnnotations.
  ingress: {}
  # A Gateway API HTTPRoute: parentRefs, annotations. With TLS it gets a BackendTLSPolicy.
  httpRoute: {}
  # Annotations of the Service NAME-console, which both lead to.
  serviceAnnotations: {}

# Allows a route, a load balancer or a node port although clients need no authentication. Everybody who reaches it is an administrator.
# Under Argo CD the chart cannot see the cluster, so the operator refuses a new load balancer or node port instead, with InvalidSpec.
# A Service that is exposed in the same upgrade as `secure` stays internal until every broker requires authentication.
exposeWithoutAuthentication: false

# The IP versions of pods and Services, with that of the pods' main address first: [IPv6], or both for dual stack. Empty: IPv4.
# Dual stack is [IPv4, IPv6] or [IPv6, IPv4]. A Service's first entry cannot change later, and any change restarts bookies and brokers.
# Write an address in `advertise` as [2001:db8::1]:9092.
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

# Upgrades and node drains: finalizeUpgradeAfterMs, evictUnderReplicated (docs/operate/kubernetes.md).
# finalizeUpgradeAfterMs is how long an upgrade can be rolled back; absent: a day, 0: the operator holds nothing (docs/operate/upgrade.md).
# `evictUnderReplicated: true` lets a node drain evict a bookie while copies are missing.
maintenance: {}

# Object storage for cold data: url, credentialFilesSecret, caConfigMap. Empty: none.
# Do not use credentialsSecret, whose variables tiering and backups share. To replace it, give each Secret its own endpoint and keys, and make
# sure that tiering's reaches the bucket with the offloaded data. Then rename the field in both sections at once, and check with
# `geminga tier verify` and `geminga backup ls`.
# The Secret has the provider's variables (docs/operate/tiering.md). A change needs no restart, but keep the old key until running uploads have ended.
# To do without keys, bind a service account to a workload identity, and name it in brokers.podTemplate.spec.serviceAccountName:
#   EKS: a Pod Identity association, or the annotation eks.amazonaws.com/role-arn. The Secret needs AWS_REGION for a bucket in another region.
#   GKE: an IAM policy for the account's principal.
#   AKS: the annotation azure.workload.identity/client-id and the pod label azure.workload.identity/use: "true". The Secret needs AZURE_STORAGE_ACCOUNT_NAME.
tiering: {}

# Backups of etcd: url, intervalMs, credentialFilesSecret, caConfigMap. Empty: every 5 minutes to the object storage of `tiering`, if there is one.
# To give backups the pod's identity while tiering uses keys, give them a Secret without keys.
backup: {}

# The chart's Jobs and CronJobs.
jobs:
  # The metadata and spec of a pod, merged into their pods. The container for certificates is named certificates.
  podTemplate: {}

# The pod of `helm test`.
tests:
  # The metadata and spec of a pod, merged into it. Its container is named check.
  podTemplate: {}

# Whether pods leave their user and group ids to OpenShift: true, false, or auto (if the API server serves security.openshift.io).
# Set true in both charts if you render them without a cluster, or false to keep user 65532 under a constraint such as anyuid.
# Brokers and bookies also keep that user while one of their pods runs with it.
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
