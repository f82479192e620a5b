# Two replicas: one is the leader, the other a standby.
replicas: 2

# Name of the Deployment, its account and its roles; empty: the release's.
fullnameOverride: ""

# Labels of every object of the release, and of its pods.
commonLabels: {}

# Annotations of every object of the release, and of its pods.
commonAnnotations: {}

# The operator runs from the Geminga image.
image:
  # Registry and name.
  repository: geminga
  # Empty: the chart's appVersion.
  tag: ""
  # Pins the image, as sha256:HASH. The tag may end with @sha256:HASH instead.
  digest: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
  # Names of Secrets with the registry's credentials, in the release's namespace.
  pullSecrets: []

# The namespace that the operator watches; empty: the release's. "*": all, by a ClusterRole. Only one operator
# is active in a namespace, even if several are installed for it.
watchNamespace: ""

# Resync interval in milliseconds: every object is reconciled this often, even without an event.
resyncMs: 60000

# Service accounts that a GemingaConnection may name: the operator may ask Kubernetes for tokens of these, and of no others.
connectionAccounts: []

# The permission to get, create and update Secrets, for Principals, Mirrors and encryption keys (docs/operate/kubernetes-access.md).
secrets:
  # Without it, a Principal has no `secret`, and you create each cluster's encryption key.
  # openssl rand -hex 32 | kubectl -n NAMESPACE create secret generic NAME-encryption --from-file=keys=/dev/stdin
  # A cluster's chart adds access in its clientNamespaces, whatever these values say.
  enabled: true
  # The namespaces in which it may get and update them; empty: the watched one, or the release's if all are watched.
  namespaces: []

# Secret with ca.crt, tls.crt and tls.key, for the name NAME.NAMESPACE.svc: the operator's metrics are served with TLS.
tlsSecret: ""

# The IP versions of pods: [IPv6], or both for dual stack. Empty: IPv4.
ipFamilies: []

# Log level, or target=level pairs.
logLevel: info

# The custom resource definitions (CRDs).
crds:
  # They are upgraded with the release and stay when it is uninstalled. Set to false if another release installs them.
  # Then apply the new CRDs before you upgrade the operator, because it writes their new fields.
  install: true

# Requests and limits of each replica.
resources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi

# Labels of nodes that the operator may run on.
nodeSelector: {}

# Taints that the operator tolerates.
tolerations: []

# The metadata and spec of a pod, merged into the operator's pods. The container is named operator.
podTemplate: {}

# Whether pods leave their user and group ids to OpenShift: true, false, or auto (if the API server serves security.openshift.io).
openshift: auto

# A PodMonitor of the Prometheus operator.
podMonitor:
  # Needs the Prometheus operator's CRDs.
  enabled: false
  # Scrape interval.
  interval: 30s
  # More labels of the PodMonitor, if your Prometheus selects by them.
  labels: {}

# Alerts for a stalled object and an absent operator, as a PrometheusRule. They read what `podMonitor` collects.
prometheusRule:
  # Needs the Prometheus operator's CRDs.
  enabled: false
  # More labels of the PrometheusRule, if your Prometheus selects by them.
  labels: {}

# A NetworkPolicy that lets only probes and metrics scrapers reach the operator.
networkPolicy:
  # Needs a network that enforces NetworkPolicies.
  enabled: false
