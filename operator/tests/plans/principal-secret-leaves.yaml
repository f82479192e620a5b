fact: the credentials of a Secret that leaves the spec are revoked before the home goes
kind: Principal
spec: {name: "user:a"}
marks: {finalizer: true}
before: {held: ["home user:a acme/old"], secret: {}}
expect: {actions: [revoke the credentials of its Secret, "remove home user:a acme/old"], ready: "True", reason: AsSpecified}
