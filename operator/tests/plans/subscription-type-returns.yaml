fact: a subscription that has its type from its object gets the default type back
kind: Subscription
spec: {topic: public/default/orders}
before: {managedPolicies: [spec.type]}
observed: {found: {subscription: {kind: Shared}}}
expect: {actions: [update subscription public/default/orders orders], ready: "True", reason: AsSpecified, status: {managedPolicies: []}}
