fact: brokers follow a bookie that is ready with the other etcd
kind: GemingaCluster
spec: {etcd: {endpoints: ["http://new:2379"]}}
world: {brokers: {}, oldCluster: {}, members: {all: [{etcd: ["http://new:2379"], ready: true}]}}
expect: {actions: ["apply Deployment demo-broker with image geminga:1"], ready: "True", also: Reconciling, reason: Applying}
