fact: the encryption key exists before the brokers that mount it
kind: GemingaCluster
spec: {auth: {encryptionKeySecret: key, pulsarPublicKeys: [{name: pulsar, key: PUBLICKEY}]}}
world: {brokers: {}, oldCluster: {auth: {}}}
expect:
  actions: [generate Secret key unless it exists, apply ServiceAccount geminga-cluster-admin, "apply Deployment demo-broker with image geminga:1"]
  ready: "True"
  also: Reconciling
  reason: Applying
  applied: [/etc/geminga/encryption/keys, /etc/geminga/pulsar-public-0/PUBLICKEY]
