fact: a reinstall with fewer disks than the volumes have is refused
kind: BookiePool
world: {claims: {data-pool-bookie-0: {name: data-pool-bookie-0, requested: 10Gi, capacity: 10Gi}, data1-pool-bookie-0: {name: data1-pool-bookie-0, requested: 10Gi}}}
expect: {actions: [], ready: "False", also: Stalled, reason: InvalidSpec, message: the existing bookies have 2}
