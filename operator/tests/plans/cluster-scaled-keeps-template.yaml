fact: brokers get the spread by revision only with a roll that happens anyway
kind: GemingaCluster
spec: {brokers: {replicas: 2}}
world: {brokers: {}, oldCluster: {}}
expect: {actions: ["apply Deployment demo-broker with image geminga:1"], ready: "False", also: Reconciling, reason: Applying, notApplied: [matchLabelKeys]}
