fact: a bookie that is cut off waits while the one before it starts
kind: BookiePool
before: {clusterId: c1}
world: {running: 3, oldCluster: {image: "geminga:0"}, pods: {pool-bookie-1: {template: new, ready: false}}, bookies: {pool-bookie-0: {registered: false}, pool-bookie-1: {registered: false}}}
expect: {actions: [], ready: "False", also: Reconciling, reason: RollBlocked}
