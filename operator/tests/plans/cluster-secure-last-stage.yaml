fact: brokers require TLS once every member has its certificate
kind: GemingaCluster
spec: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}
world: {brokers: {}, oldCluster: {tls: {internal: prefer, clients: prefer, brokerSecret: a, bookieSecret: b, caConfigMap: c}}}
expect: {actions: ["apply Deployment demo-broker with image geminga:1"], ready: "True", also: Reconciling, reason: ChangingSecurity, message: the last stage is tls.internal=require, status: {tlsThroughout: true}}
