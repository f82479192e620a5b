fact: a pod that does not know its node stays while its image may be an old one
kind: BookiePool
world: {running: 3, pods: {pool-bookie-1: {lacksNode: true}}, server: {featureLevel: 17}}
expect: {actions: [], ready: "True", reason: AsSpecified}
