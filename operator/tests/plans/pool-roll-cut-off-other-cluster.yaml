fact: a server of another cluster makes no bookie count as cut off
kind: BookiePool
before: {clusterId: c0}
world: {running: 3, oldCluster: {image: "geminga:0"}, server: {bookies: []}}
expect: {actions: [], ready: "True", also: Stalled, reason: ClusterChanged}
