fact: the operator's token has the old and the new audience while the brokers differ
kind: GemingaCluster
spec: {auth: {audience: new}}
world: {brokers: {}, oldCluster: {auth: {}}}
expect: {actions: [apply ServiceAccount geminga-cluster-admin, "apply Deployment demo-broker with image geminga:1"], ready: "True", also: Reconciling, reason: Applying, status: {security: {audiences: [geminga, new]}}}
