fact: the bundled etcd also listens on the port that an old pod uses
kind: GemingaCluster
world:
  brokers: {}
  members: {all: [{etcd: ["http://demo-etcd.ns.svc:2379"]}, {etcd: ["https://demo-etcd.ns.svc:2378"]}]}
  objects: {StatefulSet/demo-etcd: {spec: {template: {spec: {containers: [{args: ["--listen-client-urls=https://0.0.0.0:2378$(ALSO_LISTEN)"]}]}}}}}
expect: {actions: [apply StatefulSet demo-etcd], ready: "True", also: Reconciling, reason: Applying, applied: ['"geminga.io/also-listen":",http://0.0.0.0:2379"']}
