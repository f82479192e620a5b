fact: a deleted pool that was stopped gets its bookies back for its drain
kind: GemingaCluster
spec: {maintenance: {evictUnderReplicated: true}}
before: {deletedPools: [{name: old}]}
world:
  brokers: {}
  server: {bookies: [{id: a, registered: true}, {id: b, registered: true}, {id: old-bookie-1}]}
  maintenance: {deletedPools: [{name: old, left: {set: {replicas: 0}, claims: [{name: data-old-bookie-1}]}}]}
expect: {actions: [scale StatefulSet old-bookie to 2], ready: "True", also: Reconciling, reason: Starting}
