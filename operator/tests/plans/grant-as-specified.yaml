fact: a grant that is there is left alone
kind: Grant
spec: {principal: "user:a", role: view, scope: acme}
marks: {finalizer: true}
before: {held: ["grant user:a view acme"]}
observed: {found: ["grant user:a view acme"]}
expect: {actions: [], ready: "True", reason: AsSpecified}
