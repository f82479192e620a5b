fact: an outdated pod of the bundled etcd that is not ready is replaced
kind: GemingaCluster
world:
  brokers: {}
  unreadyEtcd: {name: demo-etcd-0, revision: old, trouble: "pod demo-etcd-0: its Secret is missing"}
  objects: {StatefulSet/demo-etcd: {status: {updateRevision: new}}}
expect: {actions: [replace pod demo-etcd-0], ready: "False", also: Reconciling, reason: PodFailing, message: its Secret is missing}
