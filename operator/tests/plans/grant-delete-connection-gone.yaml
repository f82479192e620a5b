fact: a deleted grant whose connection is gone says that it stays in force
kind: Grant
spec: {principal: "user:a", role: view, scope: acme, clusterRef: {kind: GemingaConnection}}
marks: {finalizer: true, deletingSinceMs: 0}
before: {held: ["grant user:a view acme"]}
observed: {gone: true}
expect: {actions: [], ready: "False", also: Stalled, reason: ClusterNotFound, message: stays in force}
