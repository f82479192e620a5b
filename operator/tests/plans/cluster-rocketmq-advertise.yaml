fact: behind a load balancer, RocketMQ's routes name that address
kind: GemingaCluster
spec: {listeners: {rocketmq: {addressing: front, advertise: "mq.example:443", service: {type: LoadBalancer}}}}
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
    - '{"name":"GEMINGA_ROCKETMQ_LISTEN","value":"0.0.0.0:9876"},{"name":"GEMINGA_ROCKETMQ_ADVERTISE","value":"mq.example:443"}'
