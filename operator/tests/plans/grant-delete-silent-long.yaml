fact: a deleted grant goes only after it is taken back, however long that takes
kind: Grant
spec: {principal: "user:a", role: view, scope: acme}
marks: {finalizer: true, deletingSinceMs: 0}
before: {held: ["grant user:a view acme"]}
observed: {silent: timed out}
nowMs: 86400000
expect: {actions: ["remove grant user:a view acme", "remove finalizer"], ready: "False", also: Reconciling, reason: Deleting}
