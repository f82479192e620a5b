fact: a user whose home changes is never without one
kind: Principal
spec: {name: "user:a", homeNamespace: acme/new}
marks: {finalizer: true}
before: {held: ["home user:a acme/old"]}
expect: {actions: [note what it holds, "add home user:a acme/new"], ready: "True", reason: AsSpecified}
