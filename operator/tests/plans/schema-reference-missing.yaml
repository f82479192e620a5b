fact: a schema that waits for a reference changes no setting
kind: Schema
spec: {compatibility: None}
observed: {answers: {state: {waits: reference Address}}}
expect: {actions: [], ready: "False", also: Reconciling, reason: ParentNotFound, message: Address}
