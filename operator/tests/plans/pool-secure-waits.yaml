fact: a pool at the first stage waits for a broker without a certificate
kind: BookiePool
cluster: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}
world: {running: 3, oldCluster: {tls: {internal: prefer, clients: prefer, brokerSecret: a, bookieSecret: b, caConfigMap: c}}, members: {all: [{name: pod demo-broker-x, isBroker: true}]}}
expect: {actions: [apply StatefulSet pool-bookie with 3 replicas], ready: "True", also: Reconciling, reason: ChangingSecurity, message: pod demo-broker-x, notApplied: [require]}
