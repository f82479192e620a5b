fact: lifting the hold on the feature level replaces the brokers
kind: GemingaCluster
world: {brokers: {}, oldCluster: {featureLevelMax: 9}}
expect: {actions: ["apply Deployment demo-broker with image geminga:1"], ready: "True", also: Reconciling, reason: Applying}
