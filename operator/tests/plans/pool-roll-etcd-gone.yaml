fact: a bookie with the old etcd is replaced while no broker is ready
kind: BookiePool
cluster: {etcd: {endpoints: ["http://new:2379"]}}
before: {clusterId: c1}
world: {running: 3, oldCluster: {}, server: {silent: no broker answers}}
expect: {actions: [replace pod pool-bookie-2], ready: "True", also: Reconciling, reason: Rolling}
