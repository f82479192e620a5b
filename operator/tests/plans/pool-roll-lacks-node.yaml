fact: a pod that does not know its node is replaced once every bookie would use it
kind: BookiePool
world: {running: 3, pods: {pool-bookie-1: {lacksNode: true}}, server: {featureLevel: 18}}
expect: {actions: [replace pod pool-bookie-1], ready: "True", also: Reconciling, reason: Rolling}
