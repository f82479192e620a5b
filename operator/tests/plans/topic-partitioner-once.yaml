fact: another edit does not apply the partitioner again
kind: Topic
spec: {partitioner: Kafka}
marks: {generation: 2}
before:
  serverName: public/default/orders
  managedPolicies: [spec.partitioner]
  conditions: [{type: Ready, status: "True", observedGeneration: 1, lastTransitionTime: "2026-01-01T00:00:00Z", reason: AsSpecified, message: ""}]
observed: {found: {topic: {segments: 4, partitioner: Kafka}}}
expect: {actions: [], ready: "True", reason: AsSpecified, status: {managedPolicies: [spec.partitioner]}}
