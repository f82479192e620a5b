fact: a replacement discards all disks of one bookie, the requested claim last
kind: BookiePool
spec: {storage: {size: 10Gi, disks: 2}}
marks: {replace: pool-bookie-1/v1/7}
world:
  running: 3
  pods: {pool-bookie-1: {ready: false, terminating: true}}
  claims:
    data1-pool-bookie-1: {name: data1-pool-bookie-1, uid: w1, requested: 10Gi, capacity: 10Gi}
    data1-pool-bookie-2: {name: data1-pool-bookie-2, uid: w1, requested: 10Gi, capacity: 10Gi}
  bookies: {pool-bookie-1: {registered: false}}
expect:
  actions:
    - note the replacement
    - apply StatefulSet pool-bookie with 3 replicas
    - discard claim data1-pool-bookie-1
    - discard claim data-pool-bookie-1
    - force the deletion of pod pool-bookie-1
  ready: "False"
  also: Reconciling
  reason: Starting
