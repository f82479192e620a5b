fact: moving kafka and service under listeners changes no object
kind: GemingaCluster
spec: {listeners: {kafka: {addressing: front}, grpc: {service: {type: NodePort}}}}
world: {brokers: {}, oldCluster: {kafka: {addressing: front}, service: {type: NodePort}}}
expect: {actions: [], ready: "True", reason: AsSpecified}
