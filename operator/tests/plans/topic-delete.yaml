fact: with the policy Delete the topic goes, then the finalizer
kind: Topic
spec: {deletionPolicy: Delete}
marks: {deletingSinceMs: 1, finalizer: true}
nowMs: 15001
observed: {found: {topic: {segments: 1}}}
expect: {actions: [delete topic public/default/orders, remove finalizer], ready: "False", also: Reconciling, reason: Deleting}
