fact: a cluster with too few bookies names the pool that lacks some
kind: GemingaCluster
world:
  brokers: {}
  pools: [{name: a, replicas: 1, image: "geminga:1"}, {name: b, replicas: 2, image: "geminga:1"}]
  server: {bookies: [{id: a-bookie-0, registered: true}, {id: b-bookie-0}]}
expect: {actions: [apply PodDisruptionBudget demo-bookie], ready: "False", also: Reconciling, reason: Starting, message: "pool b has 0 of 2"}
