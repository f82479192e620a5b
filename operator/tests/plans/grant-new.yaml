fact: a grant is given only after its finalizer and its note
kind: Grant
spec: {principal: "user:a", role: view, scope: acme}
expect: {actions: ["add finalizer", "note what it holds", "add grant user:a view acme"], ready: "True", reason: AsSpecified}
