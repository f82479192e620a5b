fact: the deletion of a namespace, which takes its schemas along, has a grace period
kind: TopicNamespace
spec: {tenant: acme, deletionPolicy: Delete}
marks: {deletingSinceMs: 1000, finalizer: true}
nowMs: 1000
observed: {found: {namespace: {autoCreateTopics: false}}}
expect: {actions: [], ready: "False", also: Reconciling, reason: Deleting}
