fact: the deletion of a topic leaves a renamed object the time to arrive
kind: Topic
spec: {deletionPolicy: Delete}
marks: {deletingSinceMs: 1000, finalizer: true}
nowMs: 15999
observed: {found: {topic: {segments: 1}}}
expect: {actions: [], message: unless another object declares it, ready: "False", also: Reconciling, reason: Deleting}
