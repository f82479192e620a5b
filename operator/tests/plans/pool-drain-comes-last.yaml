fact: a drain comes after its note and after every other step, because the server may refuse it until a broken pod is replaced
kind: BookiePool
before: {clusterId: c1}
world:
  running: 4
  oldCluster: {image: "geminga:bad"}
  pods: {pool-bookie-1: {ready: false, stopped: true}}
  bookies: {pool-bookie-1: {registered: false}}
expect:
  actions:
    - note drains [pool-bookie-3]
    - replace pod pool-bookie-1
    - drain bookie pool-bookie-3
  ready: "True"
  also: Reconciling
  reason: Draining
