fact: the edit that adds the partitioner ends the refusal of keys
kind: Topic
spec: {partitioner: Kafka}
before: {serverName: public/default/orders}
observed: {found: {topic: {segments: 4, partitioner: Kafka}}, customKeyPlacement: true}
expect: {actions: [switch public/default/orders to Kafka's partitioner], ready: "True", reason: AsSpecified}
