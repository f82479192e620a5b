fact: while a pod is going no other one is
kind: BookiePool
world: {running: 3, oldCluster: {image: "geminga:0"}, pods: {pool-bookie-2: {terminating: true}}}
expect: {actions: [], ready: "False", also: Reconciling, reason: Rolling, message: pool-bookie-2 is terminating}
