fact: a start brings back every bookie that has a volume, also one that was draining
kind: BookiePool
before: {clusterId: c1, drains: [{bookie: pool-bookie-3}]}
world: {running: 0, server: {silent: refused}, claims: {data-pool-bookie-3: {name: data-pool-bookie-3, requested: 10Gi, capacity: 10Gi}}, drift: {StatefulSet: {metadata: {annotations: {geminga.io/stopped: "true"}}}}}
expect: {actions: [apply StatefulSet pool-bookie with 4 replicas], ready: "False", also: Reconciling, reason: Starting, notApplied: [geminga.io/stopped]}
