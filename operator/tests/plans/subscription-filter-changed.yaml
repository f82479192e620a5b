fact: a filter that differs is updated
kind: Subscription
spec: {topic: public/default/orders, type: Shared, filter: "subject = 'paid'", priorityMax: 9}
observed: {found: {subscription: {kind: Shared, queue: {filter: "subject = 'sent'", priorityMax: 9}}}}
expect: {actions: [update subscription public/default/orders orders], ready: "True", reason: AsSpecified}
