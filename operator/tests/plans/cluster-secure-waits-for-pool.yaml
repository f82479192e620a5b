fact: neither TLS nor authentication advances while one bookie has no certificate
kind: GemingaCluster
spec: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}, auth: {}}
world: {brokers: {}, oldCluster: {tls: {internal: prefer, clients: prefer, brokerSecret: a, bookieSecret: b, caConfigMap: c}, auth: {mode: observe}}, members: {all: [{name: pod b-bookie-0}]}}
expect: {actions: [apply ServiceAccount geminga-cluster-admin], ready: "True", also: Reconciling, reason: ChangingSecurity, message: pod b-bookie-0 does not have it yet}
