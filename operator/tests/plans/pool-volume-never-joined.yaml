fact: a volume whose bookie the server does not know starts nothing
kind: BookiePool
before: {clusterId: c1}
world: {running: 3, claims: {data-pool-bookie-4: {name: data-pool-bookie-4, requested: 10Gi, capacity: 10Gi}}}
expect: {actions: [], ready: "True", reason: AsSpecified}
