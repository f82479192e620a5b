fact: a reinstalled pool starts a bookie for every volume, also beyond a gap, before any server answers
kind: BookiePool
world: {server: {silent: refused}, claims: {data-pool-bookie-0: {name: data-pool-bookie-0, requested: 10Gi, capacity: 10Gi}, data-pool-bookie-5: {name: data-pool-bookie-5, requested: 10Gi, capacity: 10Gi}}}
expect: {actions: [apply Service pool-bookie, apply StatefulSet pool-bookie with 6 replicas], ready: "False", also: Reconciling, reason: Starting, applied: [GEMINGA_BOOKIE_NODE, spec.nodeName]}
