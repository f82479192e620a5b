fact: a current pod of the bundled etcd that cannot start is named
kind: GemingaCluster
world:
  brokers: {}
  unreadyEtcd: {name: demo-etcd-0, revision: new, trouble: "pod demo-etcd-0: its Secret is missing"}
  objects: {StatefulSet/demo-etcd: {status: {updateRevision: new}}}
expect: {actions: [], ready: "False", also: Reconciling, reason: PodFailing, message: its Secret is missing}
