fact: the deletion of a subscription has a grace period too
kind: Subscription
spec: {topic: public/default/t, deletionPolicy: Delete}
marks: {deletingSinceMs: 1000, finalizer: true}
nowMs: 1000
observed: {found: {subscription: {}}}
expect: {actions: [], ready: "False", also: Reconciling, reason: Deleting}
