fact: nothing is applied while the two spellings of the gRPC Service differ
kind: GemingaCluster
spec: {listeners: {grpc: {service: {type: LoadBalancer}}}, service: {type: NodePort}}
world: {brokers: {}, oldCluster: {service: {type: NodePort}}}
expect: {actions: [], ready: "True", also: Stalled, reason: InvalidSpec, message: remove spec.service}
