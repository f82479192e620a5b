fact: an addressing mode on AMQP's listener is refused, because it would have no effect
kind: GemingaCluster
spec: {listeners: {amqp: {addressing: owners}}}
world: {brokers: {}, oldCluster: {}}
expect: {actions: [], ready: "True", also: Stalled, reason: InvalidSpec, message: remove addressing and advertise from spec.listeners.amqp}
