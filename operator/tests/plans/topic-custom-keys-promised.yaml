fact: a topic whose keys contradict the partitioner of its spec stays ready, and names the cure
kind: Topic
spec: {partitioner: Kafka}
before: {serverName: public/default/orders, managedPolicies: [spec.partitioner]}
observed: {found: {topic: {segments: 4, partitioner: Kafka}}, customKeyPlacement: true}
expect: {actions: [], ready: "True", reason: OrderAtRisk, message: murmur2_random}
