fact: a fourth bookie may share a node, and one that names no node counts as its own
kind: GemingaCluster
world: {brokers: {}, server: {bookies: [{id: a, node: n1, registered: true}, {id: b, node: n1, registered: true}, {id: c, registered: true}, {id: d, registered: true}]}}
expect: {actions: [], ready: "True", reason: AsSpecified}
