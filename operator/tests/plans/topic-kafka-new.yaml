fact: a new topic gets Kafka's configuration before its policies
kind: Topic
spec: {kafkaConfig: {cleanup.policy: compact}, policies: {ttlMs: 5}}
expect:
  actions:
    - create topic public/default/orders
    - "note policies kafka:cleanup.policy, ttl_ms"
    - "Kafka configuration of public/default/orders: cleanup.policy=compact"
    - "policies of public/default/orders: ttl_ms=5"
  ready: "True"
  reason: AsSpecified
