fact: with the proof the pod goes, and the volume stays while the pod is there
kind: BookiePool
spec: {replicas: 4}
before: {clusterId: c1, drains: [{bookie: pool-bookie-4}]}
world:
  running: 5
  bookies: {pool-bookie-4: {draining: true, drain: {proven: true}}}
expect:
  actions: ["note drains [pool-bookie-4 (proven)]", apply StatefulSet pool-bookie with 4 replicas]
  ready: "True"
  also: Reconciling
  reason: Draining
  message: its pod is deleted, then its volume
