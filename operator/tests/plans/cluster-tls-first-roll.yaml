fact: TLS is not throughout while a broker without it is left
kind: GemingaCluster
spec: {tls: {internal: prefer, clients: prefer, brokerSecret: a, bookieSecret: b, caConfigMap: c}}
world: {brokers: {replicas: 2}}
expect: {actions: [], ready: "True", also: Reconciling, reason: Rolling, status: {tlsThroughout: false}}
