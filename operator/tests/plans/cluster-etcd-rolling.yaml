fact: a cluster is not settled while a change of its etcd has not reached the pods
kind: GemingaCluster
world:
  brokers: {}
  objects: {StatefulSet/demo-etcd-ha: {metadata: {generation: 2}, status: {observedGeneration: 2, currentRevision: old, updateRevision: new}}}
expect: {actions: [], ready: "True", also: Reconciling, reason: Rolling, message: demo-etcd-ha}
