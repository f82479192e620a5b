fact: a bookie that the server knows is started on its volume, and not drained while it is stopped
kind: BookiePool
before: {clusterId: c1}
world: {running: 3, bookies: {pool-bookie-4: {id: pool-bookie-4}}, claims: {data-pool-bookie-4: {name: data-pool-bookie-4, requested: 10Gi, capacity: 10Gi}}}
expect: {actions: [apply StatefulSet pool-bookie with 5 replicas], ready: "True", also: Reconciling, reason: Starting, message: pool-bookie-4 is started}
