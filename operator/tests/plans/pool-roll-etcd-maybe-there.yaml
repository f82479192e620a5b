fact: a ready bookie with the old etcd stays while a broker is ready and only the operator gets no answer
kind: BookiePool
cluster: {etcd: {endpoints: ["http://new:2379"]}}
before: {clusterId: c1}
world: {running: 3, oldCluster: {}, server: {silent: no broker answers}, members: {all: [{isBroker: true, ready: true}]}}
expect: {actions: [], ready: "True", also: Reconciling, reason: RollBlocked}
