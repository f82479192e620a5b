fact: bookies on too few nodes leave the cluster ready with nothing in progress, and it says so
kind: GemingaCluster
world: {brokers: {}, server: {bookies: [{id: a, node: n1, registered: true}, {id: b, node: n1, registered: true}, {id: c, node: n2, registered: true}]}}
expect: {actions: [], ready: "True", reason: SharedNode, message: 3 bookies run on 2 nodes}
