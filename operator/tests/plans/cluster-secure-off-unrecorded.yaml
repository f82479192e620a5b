fact: TLS that was never recorded cannot be turned off in one step
kind: GemingaCluster
world: {brokers: {}, oldCluster: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}}
expect: {actions: [], ready: "True", also: Stalled, reason: InvalidSpec, message: put it back}
