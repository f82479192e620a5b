fact: an object whose topic another one owns changes nothing, and gives up its finalizer
kind: Topic
spec: {deletionPolicy: Delete, policies: {retentionMs: 2000}}
marks: {finalizer: true}
observed: {ownership: {other: Topic shop/orders}}
expect: {actions: [remove finalizer], ready: "False", also: Stalled, reason: Conflict, message: Topic shop/orders}
