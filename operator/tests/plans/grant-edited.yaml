fact: an edited grant takes the old one back before it forgets it
kind: Grant
spec: {principal: "user:a", role: view, scope: acme}
marks: {finalizer: true}
before: {held: ["grant user:a admin acme"]}
expect: {actions: ["remove grant user:a admin acme", "note what it holds", "add grant user:a view acme"], ready: "True", reason: AsSpecified, status: {held: ["grant user:a view acme"]}}
