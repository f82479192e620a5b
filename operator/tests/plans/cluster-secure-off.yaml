fact: turning TLS off takes the recorded Secrets through one more roll
kind: GemingaCluster
before: {tlsThroughout: true, security: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}}
world: {brokers: {}, oldCluster: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}}
expect: {actions: ["apply Deployment demo-broker with image geminga:1"], ready: "True", also: Reconciling, reason: ChangingSecurity, applied: [prefer, '"secretName":"a"'], status: {tlsThroughout: true}}
