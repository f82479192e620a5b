fact: policies of the cluster are noted, set, and un-set five minutes after they have left the spec; those of others stay
kind: GemingaCluster
spec: {policies: {retentionMs: 5, ttlMs: 9}}
nowMs: 301000
before: {managedPolicies: [retention_bytes, retention_ms], removedPolicies: {retention_bytes: 1000}}
world: {brokers: {}, ownPolicies: {retention_ms: 4, retention_bytes: 7, offload_after_ms: 1}}
expect:
  actions:
    - note policies retention_bytes, retention_ms, ttl_ms
    - "policies of the cluster: retention_ms=5 ttl_ms=9 un-set retention_bytes"
  ready: "True"
  reason: AsSpecified
  status: {managedPolicies: [retention_ms, ttl_ms], removedPolicies: null}
