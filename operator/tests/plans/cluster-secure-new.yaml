fact: a cluster that is started has no stages
kind: GemingaCluster
spec: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}
world: {brokers: {}, oldCluster: {brokers: {replicas: 0}}}
expect: {actions: [apply Service demo-broker, "apply Deployment demo-broker with image geminga:1"], ready: "False", also: Reconciling, reason: Applying, applied: [require], notApplied: [prefer]}
