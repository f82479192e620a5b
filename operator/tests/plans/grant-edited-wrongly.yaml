fact: a grant that is edited to nonsense takes the old one back
kind: Grant
spec: {principal: "user:a", role: view, scope: "acme/*"}
marks: {finalizer: true}
before: {held: ["grant user:a view acme"]}
expect: {actions: ["remove grant user:a view acme"], ready: "False", also: Stalled, reason: InvalidSpec, status: {held: []}}
