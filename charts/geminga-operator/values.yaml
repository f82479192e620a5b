# Two replicas: one works, the other takes over.
replicas: 2

# Name of the Deployment, its account and its roles; empty: that of the release.
fullnameOverride: ""

# The operator's image: that of Geminga.
image:
  # Registry and name.
  repository: geminga
  # Empty: the chart's appVersion.
  tag: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
  # Names of Secrets with the registry's credentials, in the release's namespace.
  pullSecrets: []

# The namespace whose objects the operator works on; empty: that of the release. "*": all, by a ClusterRole. Only one operator
# may work on a namespace: of several that are installed for the same one, one works.
watchNamespace: ""

# How often every object is compared with what it describes, without any event, in milliseconds.
resyncMs: 60000

# Service accounts that a GemingaConnection may name: the operator may ask Kubernetes for tokens of these, and of no others.
connectionAccounts: []

# Secret with ca.crt, tls.crt and tls.key, for the name NAME.NAMESPACE.svc: the operator's metrics are served with TLS.
tlsSecret: ""

# A level, or target=level pairs.
logLevel: info

# The definitions of the custom resources.
crds:
  # They are upgraded with the release and stay when it is uninstalled. false: where another release brings them.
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

# A PodMonitor of the Prometheus operator.
podMonitor:
  # Needs the Prometheus operator's definitions.
  enabled: false
  # Time between two reads.
  interval: 30s
  # More labels of the PodMonitor, where your Prometheus selects by them.
  labels: {}

# Nobody but probes and who reads metrics may reach the operator.
networkPolicy:
  # Needs a network that enforces NetworkPolicies.
  enabled: false
