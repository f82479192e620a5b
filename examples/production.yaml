# Values of the chart geminga-cluster for a secure cluster that survives the loss of a zone (docs/operate/kubernetes.md).
preset: production
secure: true
image: {repository: registry.example/geminga}
zones: [eu-west-1a, eu-west-1b, eu-west-1c]
zonePool:
  replicas: 1   # bookies per zone; 2 keeps three copies while a bookie is down
  storage: {size: 500Gi, storageClass: gp3}
etcd: {production: {storage: {storageClass: gp3}}}
policies:
  retentionMs: 604800000   # keep messages for 7 days
  ttlMs: 1209600000        # after 14 days, drop unacknowledged ones too
backup: {url: "s3://my-backups/geminga", credentialFilesSecret: s3}
networkPolicy:
  enabled: true
  operatorNamespace: geminga-system
  clients:   # without this, every pod reaches the brokers; list KEDA too if you use it
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}}
