fact: the volume of a bookie that has a cookie stays, whatever was noted, until there is a proof about this one
kind: BookiePool
spec: {replicas: 4}
before: {clusterId: c1, drains: [{bookie: pool-bookie-4, proven: true}]}
world:
  running: 4
  claims: {data-pool-bookie-4: {name: data-pool-bookie-4, requested: 10Gi}}
  bookies: {pool-bookie-4: {id: pool-bookie-4}}
expect: {actions: ["note drains [pool-bookie-4]", apply StatefulSet pool-bookie with 5 replicas], ready: "True", also: Reconciling, reason: Starting}
