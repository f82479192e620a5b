fact: a deleted principal loses its tokens and stays disabled
kind: Principal
spec: {name: "user:a", disabled: true}
marks: {finalizer: true, deletingSinceMs: 0}
before: {held: ["token user:a aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", "disabled user:a"]}
expect: {actions: ["remove token user:a aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", "remove finalizer"], ready: "False", also: Reconciling, reason: Deleting}
