fact: RocketMQ's routes name its Service, and brokers get no other setting
kind: GemingaCluster
spec: {listeners: {rocketmq: {}}}
world: {brokers: {}, oldCluster: {}}
expect:
  actions:
    - apply Service demo-rocketmq
    - apply Service demo-broker-pods
    - apply Deployment demo-broker with image geminga:1
  ready: "True"
  also: Reconciling
  reason: Applying
  applied:
    - '{"name":"GEMINGA_ROCKETMQ_LISTEN","value":"0.0.0.0:9876"},{"name":"GEMINGA_ROCKETMQ_ADVERTISE","value":"demo-rocketmq.ns.svc:9876"}'
