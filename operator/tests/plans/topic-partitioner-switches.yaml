fact: a topic with ranges is switched to the partitioner Kafka of its spec
kind: Topic
spec: {segments: 4, partitioner: Kafka}
observed: {found: {topic: {segments: 4}}}
expect: {actions: [update topic public/default/orders], ready: "True", reason: AsSpecified}
