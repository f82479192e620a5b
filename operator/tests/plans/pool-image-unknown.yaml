fact: an unknown image gets a flag at which version 0.1.0 exits, because that version does not check the level
kind: BookiePool
world:
  running: 3
  oldCluster: {image: "geminga:2"}
  ofCluster: {upgrade: {brokerImage: "geminga:2"}}
  server: {featureLevel: 9}
expect:
  actions:
    - apply StatefulSet pool-bookie with 3 replicas
    - replace pod pool-bookie-2
  ready: "True"
  also: Reconciling
  reason: Rolling
  applied: ['"args":["bookie","--tls-internal=prefer"]']
