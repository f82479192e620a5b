fact: a deletion spares a topic that another object declares
kind: Topic
spec: {deletionPolicy: Delete}
marks: {deletingSinceMs: 1000, finalizer: true}
nowMs: 1000
observed: {found: {topic: {segments: 1}}, spared: {declared: Topic shop/orders}}
expect: {actions: ["keep topic public/default/orders: the Topic shop/orders declares it", remove finalizer], ready: "False", also: Reconciling, reason: Deleting}
