fact: a pool takes the same stage as the brokers
kind: BookiePool
cluster: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}
world: {running: 3, oldCluster: {}}
expect: {actions: [apply StatefulSet pool-bookie with 3 replicas, replace pod pool-bookie-2], ready: "True", also: Reconciling, reason: Rolling, applied: [prefer], notApplied: [require]}
