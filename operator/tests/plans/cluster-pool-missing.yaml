fact: volumes with data and without a pool stall the cluster, which names them
kind: GemingaCluster
spec: {maintenance: {evictUnderReplicated: true}}
world:
  brokers: {}
  server: {bookies: [{id: a, registered: true}, {id: b, registered: true}, {id: old-bookie-1}]}
  maintenance: {leftClaims: [{name: data-old-bookie-0, pool: old}, {name: data-old-bookie-1, pool: old}]}
expect: {actions: [], ready: "True", also: Stalled, reason: PoolMissing, message: "the volumes data-old-bookie-1 hold data, but there is no BookiePool old: create it again"}
