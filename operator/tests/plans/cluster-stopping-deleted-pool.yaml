fact: the bookies of a deleted pool stop with the others, without a drain
kind: GemingaCluster
spec: {stopped: true}
before: {deletedPools: [{name: old}]}
world:
  brokers: {}
  oldCluster: {brokers: {replicas: 0}}
  server: {silent: stopped}
  members: {all: [{name: pod old-bookie-0}]}
  maintenance: {deletedPools: [{name: old, left: {set: {replicas: 2}}}]}
expect: {actions: [scale StatefulSet old-bookie to 0], ready: "False", also: Reconciling, reason: Stopping, message: pod old-bookie-0}
