fact: a drain lasts until the volume of every disk is gone
kind: BookiePool
spec: {storage: {size: 10Gi, disks: 2}, replicas: 4}
before: {clusterId: c1, drains: [{bookie: pool-bookie-4, proven: true}]}
world: {running: 4, claims: {data1-pool-bookie-4: {name: data1-pool-bookie-4, uid: w1, requested: 10Gi, capacity: 10Gi}}}
expect: {actions: [delete claim data1-pool-bookie-4], ready: "True", also: Reconciling, reason: Draining}
