fact: the edit that adds the partitioner Kafka is applied although the server already shows it
kind: Topic
spec: {partitioner: Kafka}
marks: {generation: 2}
before:
  serverName: public/default/orders
  conditions: [{type: Ready, status: "True", observedGeneration: 1, lastTransitionTime: "2026-01-01T00:00:00Z", reason: AsSpecified, message: ""}]
observed: {found: {topic: {segments: 4, partitioner: Kafka}}}
expect: {actions: [switch public/default/orders to Kafka's partitioner], ready: "True", reason: AsSpecified, status: {managedPolicies: [spec.partitioner]}}
