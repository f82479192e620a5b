fact: Kafka's configuration is checked before a topic is created
kind: Topic
spec: {kafkaConfig: {cleanup.policy: compact}}
observed: {kafkaUnchecked: true}
expect:
  actions:
    - check the Kafka configuration of public/default/orders
    - create topic public/default/orders
    - "note policies kafka:cleanup.policy"
    - "Kafka configuration of public/default/orders: cleanup.policy=compact"
  ready: "True"
  reason: AsSpecified
