fact: the deletion of a topic waits for the objects of its subscriptions
kind: Topic
spec: {deletionPolicy: Delete}
marks: {deletingSinceMs: 1000, finalizer: true}
nowMs: 1000
observed: {found: {topic: {segments: 1}}, spared: {needed: Subscription shop/jobs}}
expect: {actions: [], message: Subscription shop/jobs, ready: "False", also: Reconciling, reason: Deleting}
