fact: TLS is throughout once every broker is replaced
kind: GemingaCluster
spec: {tls: {internal: prefer, clients: prefer, brokerSecret: a, bookieSecret: b, caConfigMap: c}}
world: {brokers: {}}
expect: {actions: [], ready: "True", reason: AsSpecified, status: {tlsThroughout: true}}
