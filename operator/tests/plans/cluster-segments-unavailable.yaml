fact: a cluster with unavailable segments is not ready, and names the cause
kind: GemingaCluster
world: {brokers: {}, server: {unavailable: 2, unavailableCause: "orders/0: start bookie c"}}
expect: {actions: [], ready: "False", also: Reconciling, reason: SegmentsUnavailable, message: "2 segments are unavailable: orders/0: start bookie c"}
