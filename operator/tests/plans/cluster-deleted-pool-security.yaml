fact: a change of security that waits for the pod of a deleted pool reports the drain of that pool
kind: GemingaCluster
before: {deletedPools: [{name: old, sinceMs: 0, clusterId: c1, drains: []}]}
world:
  brokers: {}
  members: {all: [{name: pod old-bookie-0, internal: prefer, clients: prefer}]}
  server: {bookies: [{id: a, registered: true}, {id: b, registered: true}, {id: old-bookie-0, registered: true}]}
  maintenance: {nowMs: 60000, drainDelayMs: 60000, deletedPools: [{name: old, left: {set: {replicas: 1}, pods: [{name: old-bookie-0}], claims: [{name: data-old-bookie-0}]}}]}
expect:
  actions:
    - note drains [old-bookie-0]
    - drain bookie old-bookie-0
  ready: "True"
  also: Reconciling
  reason: Draining
  message: "pod old-bookie-0 does not have it yet"
