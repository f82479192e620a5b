fact: brokers that work keep their etcd until a bookie is ready with the other one
kind: GemingaCluster
spec: {etcd: {endpoints: ["http://new:2379"]}}
world: {brokers: {}, oldCluster: {}, members: {all: [{etcd: ["http://new:2379"]}]}}
expect: {actions: [], ready: "True", also: Reconciling, reason: WaitingForBookies, message: "a bookie is ready with http://new:2379"}
