fact: a bookie that joined again after its confirmation is started, although a lower one is to be drained
kind: BookiePool
spec: {replicas: 2}
before: {clusterId: c1, drains: [{bookie: pool-bookie-3, proven: true}]}
world:
  running: 3
  claims: {data-pool-bookie-3: {name: data-pool-bookie-3, requested: 10Gi, capacity: 10Gi}}
  bookies: {pool-bookie-3: {id: pool-bookie-3}}
expect:
  actions: ["note drains [pool-bookie-3]", apply StatefulSet pool-bookie with 4 replicas]
  ready: "True"
  also: Reconciling
  reason: Starting
  message: its volume holds data
