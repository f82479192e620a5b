fact: nothing is applied while the two spellings of Kafka's listener differ
kind: GemingaCluster
spec: {listeners: {kafka: {addressing: front}}, kafka: {}}
world: {brokers: {}, oldCluster: {kafka: {}}}
expect: {actions: [], ready: "True", also: Stalled, reason: InvalidSpec, message: remove spec.kafka}
