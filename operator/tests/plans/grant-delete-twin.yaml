fact: a grant stays while another object holds it
kind: Grant
spec: {principal: "user:a", role: view, scope: acme}
marks: {finalizer: true, deletingSinceMs: 0}
before: {held: ["grant user:a view acme"]}
observed: {ofOthers: ["grant user:a view acme"]}
expect: {actions: ["remove finalizer"], ready: "False", also: Reconciling, reason: Deleting}
