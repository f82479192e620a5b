fact: a pod that a dead node keeps is named, and nothing is taken from another one meanwhile
kind: BookiePool
before: {clusterId: c1}
world:
  running: 3
  oldCluster: {image: "geminga:0"}
  pods: {pool-bookie-1: {ready: false, terminating: true, trouble: "pod pool-bookie-1: Terminating: node n1 does not confirm its end"}}
expect: {actions: [], ready: "False", also: Reconciling, reason: PodFailing, message: "node n1 does not confirm its end; 3 of 3 pods are to be replaced; pool-bookie-1 is terminating"}
