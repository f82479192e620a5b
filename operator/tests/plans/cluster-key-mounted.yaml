fact: an encryption key that brokers mount is never generated again
kind: GemingaCluster
spec: {auth: {encryptionKeySecret: key}}
world: {brokers: {}}
expect:
  actions: [apply ServiceAccount geminga-cluster-admin]
  ready: "True"
  also: Reconciling
  reason: Applying
