fact: a deletion that has waited for another object for long ends and keeps the topic
kind: Topic
spec: {deletionPolicy: Delete}
marks: {deletingSinceMs: 1000, finalizer: true}
nowMs: 301000
observed: {found: {topic: {segments: 1}}, spared: {needed: Subscription shop/jobs}}
expect: {actions: ["keep topic public/default/orders: the Subscription shop/jobs still needs it", remove finalizer], ready: "False", also: Reconciling, reason: Deleting}
