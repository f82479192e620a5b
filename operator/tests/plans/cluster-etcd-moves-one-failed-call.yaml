fact: brokers that are ready keep their etcd although the server did not answer this time
kind: GemingaCluster
spec: {etcd: {endpoints: ["http://new:2379"]}}
world: {brokers: {}, oldCluster: {}, members: {all: [{etcd: ["http://etcd:2379"]}, {isBroker: true, ready: true, etcd: ["http://etcd:2379"]}]}, server: {silent: timed out}}
expect: {actions: [], ready: "False", also: Reconciling, reason: WaitingForBookies}
