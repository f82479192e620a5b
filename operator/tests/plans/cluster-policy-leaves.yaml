fact: a policy that leaves a cluster's spec is announced and stays, and the cluster stays ready
kind: GemingaCluster
nowMs: 1000
before: {managedPolicies: [retention_ms]}
world: {brokers: {}, ownPolicies: {retention_ms: 6}}
expect:
  actions: ["left the spec, and will be un-set in 5 minutes: retention_ms"]
  ready: "True"
  reason: AsSpecified
  message: waiting to un-set retention_ms
  status: {managedPolicies: [retention_ms], removedPolicies: {retention_ms: 1000}}
