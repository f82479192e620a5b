fact: ledgers with two replicas on one node are reported
kind: GemingaCluster
world: {brokers: {}, server: {misplaced: 7}}
expect: {actions: [], ready: "True", reason: SharedNode, message: 7 ledgers have two replicas on one node}
