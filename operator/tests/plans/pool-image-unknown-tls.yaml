fact: with TLS, the flag that an unknown image gets does not let plain text in
kind: BookiePool
cluster: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}
world:
  running: 3
  oldCluster: {image: "geminga:2", tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}
  ofCluster: {upgrade: {brokerImage: "geminga:2"}}
  server: {featureLevel: 9}
expect:
  actions:
    - apply StatefulSet pool-bookie with 3 replicas
    - replace pod pool-bookie-2
  ready: "True"
  also: Reconciling
  reason: Rolling
  applied: ['"args":["bookie","--tls-internal=require"]']
