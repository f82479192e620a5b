fact: the bundled etcd closes the port that no pod uses any more
kind: GemingaCluster
world:
  brokers: {}
  members: {all: [{etcd: ["https://demo-etcd.ns.svc:2378"]}]}
  objects:
    StatefulSet/demo-etcd:
      spec:
        template:
          metadata: {annotations: {geminga.io/also-listen: ",http://0.0.0.0:2379"}}
          spec: {containers: [{args: ["--listen-client-urls=https://0.0.0.0:2378$(ALSO_LISTEN)"]}]}
expect: {actions: [apply StatefulSet demo-etcd], ready: "True", also: Reconciling, reason: Applying, applied: ['"geminga.io/also-listen":""']}
