fact: RocketMQ's clients are never sent to a single pod
kind: GemingaCluster
spec: {listeners: {rocketmq: {addressing: owners}}}
world: {brokers: {}, oldCluster: {}}
expect: {actions: [], ready: "True", also: Stalled, reason: InvalidSpec, message: remove spec.listeners.rocketmq.addressing}
