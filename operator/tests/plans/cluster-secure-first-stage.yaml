fact: brokers of a running cluster first accept plaintext and everybody, and no Service is exposed meanwhile
kind: GemingaCluster
spec: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}, auth: {}, service: {type: LoadBalancer}}
world: {brokers: {}, oldCluster: {}}
expect:
  actions: [apply ServiceAccount geminga-cluster-admin, "apply Deployment demo-broker with image geminga:1"]
  ready: "True"
  also: Reconciling
  reason: ChangingSecurity
  message: the first stage is tls.internal=prefer, tls.clients=prefer, auth.mode=observe
  notApplied: [require, LoadBalancer]
  status: {tlsThroughout: false, security: {tls: {internal: prefer}, auth: {mode: observe}}}
