fact: a principal is enabled only after its old token is revoked
kind: Principal
spec: {name: "user:a"}
marks: {finalizer: true}
before: {held: ["disabled user:a", "token user:a aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"]}
expect: {actions: ["remove token user:a aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", "remove disabled user:a"], ready: "True", reason: AsSpecified}
