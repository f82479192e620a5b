fact: an outdated bookie that is ready but not registered is replaced
kind: BookiePool
before: {clusterId: c1}
world: {running: 3, oldCluster: {image: "geminga:0"}, bookies: {pool-bookie-0: {registered: false}, pool-bookie-1: {registered: false}}}
expect: {actions: [replace pod pool-bookie-1], ready: "True", also: Reconciling, reason: Rolling}
