fact: the management port is added only on request
kind: GemingaCluster
spec: {listeners: {amqp: {management: true}}}
world: {brokers: {}, oldCluster: {listeners: {amqp: {}}}}
expect:
  actions: [apply Service demo-amqp, "apply Deployment demo-broker with image geminga:1"]
  ready: "True"
  also: Reconciling
  reason: Applying
  applied: ['"port":15672', '"containerPort":15672']
