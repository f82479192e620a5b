fact: two spellings of a listener may be given if they agree, and a default counts as not given
kind: GemingaCluster
spec: {listeners: {kafka: {}, grpc: {}}, kafka: {addressing: owners}, service: {type: NodePort}}
world: {brokers: {}, oldCluster: {kafka: {}, service: {type: NodePort}}}
expect: {actions: [], ready: "True", reason: AsSpecified}
