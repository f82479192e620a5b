fact: a topic with Pulsar's partitioner is not advised to switch
kind: Topic
spec: {partitioner: Pulsar}
observed: {found: {topic: {segments: 4, partitioner: Pulsar, strictPublish: true}}, customKeyPlacement: true}
expect: {actions: [], ready: "True", reason: OrderAtRisk, message: set spec.strictPublish to false}
