fact: pods that Kubernetes does not create are reported, with a hint where to look
kind: BookiePool
before: {clusterId: c1}
world: {running: 3, pods: {pool-bookie-2: null}}
expect: {actions: [], ready: "False", also: Reconciling, reason: Starting, message: "2 of 3 bookies are ready; 1 pods are missing: kubectl describe statefulset pool-bookie"}
