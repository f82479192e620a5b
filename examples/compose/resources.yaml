# Applied at every start. These are the custom resources of Kubernetes, without apiVersion and clusterRef.
kind: Topic
metadata: {name: orders}
spec:
  segments: 4
  policies: {retentionMs: 86400000}
---
kind: Subscription
metadata: {name: billing}
spec:
  topic: public/default/orders
  type: Shared
  start: Earliest
  attemptsMax: 5
---
# A document without a kind has RabbitMQ's definitions.
exchanges:
  - {name: events, type: topic}
queues:
  - {name: emails}
bindings:
  - {source: events, routing_key: "user.*", destination: emails, destination_type: queue}
