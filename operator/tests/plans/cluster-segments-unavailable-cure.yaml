fact: unavailable segments neither block nor hide a change that may cure them
kind: GemingaCluster
spec: {brokers: {replicas: 1, drainGraceMs: 9000}}
world: {brokers: {}, oldCluster: {}, server: {unavailable: 2, unavailableCause: why}}
expect: {actions: ["apply Deployment demo-broker with image geminga:1"], ready: "False", also: Reconciling, reason: Applying, message: "unavailable: why", applied: [pod-template-hash]}
