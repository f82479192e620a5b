fact: no pod is replaced while ledgers lack copies
kind: BookiePool
before: {clusterId: c1}
world: {running: 3, oldCluster: {image: "geminga:0"}, server: {underReplicated: 2}}
expect: {actions: [], ready: "True", also: Reconciling, reason: RollBlocked, message: "2 ledgers are under-replicated"}
