fact: TLS stays throughout in later rolls
kind: GemingaCluster
spec: {tls: {internal: prefer, clients: prefer, brokerSecret: a, bookieSecret: b, caConfigMap: c}}
before: {tlsThroughout: true}
world: {brokers: {replicas: 2}}
expect: {actions: [], ready: "True", also: Reconciling, reason: Rolling, status: {tlsThroughout: true}}
