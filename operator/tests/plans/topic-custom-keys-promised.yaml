fact: a topic whose keys contradict the partitioner of its spec is stalled
kind: Topic
spec: {partitioner: Kafka}
before: {serverName: public/default/orders, managedPolicies: [spec.partitioner]}
observed: {found: {topic: {segments: 4, partitioner: Kafka}}, customKeyPlacement: true}
expect: {actions: [], ready: "False", also: Stalled, reason: OrderAtRisk, message: murmur2_random}
