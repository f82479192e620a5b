fact: brokers that do not answer get the other etcd at once
kind: GemingaCluster
spec: {etcd: {endpoints: ["http://new:2379"]}}
world: {brokers: {}, oldCluster: {}, members: {all: [{etcd: ["http://etcd:2379"]}]}, server: {silent: no etcd}}
expect: {actions: ["apply Deployment demo-broker with image geminga:1"], ready: "False", also: Reconciling, reason: Applying}
