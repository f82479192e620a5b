fact: a topic with a partitioner that cannot change is not touched
kind: Topic
spec: {segments: 8, partitioner: Kafka}
observed: {found: {topic: {segments: 4, partitioner: Pulsar}}}
expect: {actions: [], ready: "False", also: Stalled, reason: Conflict, message: partitioner Pulsar}
