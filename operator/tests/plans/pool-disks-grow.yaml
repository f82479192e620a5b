fact: the claim of every disk is expanded
kind: BookiePool
spec: {storage: {size: 10Gi, disks: 2}}
world: {running: 3, claims: {data1-pool-bookie-2: {name: data1-pool-bookie-2, uid: w1, requested: 5Gi, capacity: 5Gi}}}
expect: {actions: [grow claim data1-pool-bookie-2 to 10Gi], ready: "True", also: Reconciling, reason: GrowingVolumes}
