fact: the volume of a confirmed bookie goes before a higher bookie is started
kind: BookiePool
before: {clusterId: c1, drains: [{bookie: pool-bookie-3, proven: true}]}
world: {running: 3, bookies: {pool-bookie-4: {id: pool-bookie-4}}, claims: {data-pool-bookie-3: {name: data-pool-bookie-3, requested: 10Gi, capacity: 10Gi}, data-pool-bookie-4: {name: data-pool-bookie-4, requested: 10Gi, capacity: 10Gi}}}
expect: {actions: [delete claim data-pool-bookie-3], ready: "True", also: Reconciling, reason: Draining}
