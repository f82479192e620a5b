fact: a topic that refuses the keys of other protocols is ready and says so
kind: Topic
observed: {found: {topic: {segments: 4, partitioner: Kafka}}, customKeyPlacement: true}
expect: {actions: [], ready: "True", reason: OrderAtRisk, message: then set spec.partitioner to Kafka}
