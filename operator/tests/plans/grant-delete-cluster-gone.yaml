fact: a deleted grant goes at once when its cluster is gone
kind: Grant
spec: {principal: "user:a", role: view, scope: acme}
marks: {finalizer: true, deletingSinceMs: 0}
before: {held: ["grant user:a view acme"]}
observed: {gone: true}
expect: {actions: ["remove finalizer"], ready: "False", also: Reconciling, reason: Deleting}
