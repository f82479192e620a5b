fact: a ready bookie whose etcd only changes its port stays while no broker is ready, because another bookie may be down
kind: BookiePool
cluster: {etcd: {endpoints: ["https://etcd:2378"]}}
before: {clusterId: c1}
world: {running: 3, oldCluster: {}, server: {silent: no broker answers}, others: 0 of 1 pods of b-bookie are ready}
expect: {actions: [], ready: "True", also: Reconciling, reason: RollBlocked}
