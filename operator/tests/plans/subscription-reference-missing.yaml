fact: a subscription whose dead-letter topic cannot exist is created, and is not ready
kind: Subscription
spec: {topic: public/default/orders, deadLetterTopic: acme/shop/dead}
observed: {missing: the namespace acme/shop does not exist}
expect: {actions: [create subscription public/default/orders orders], ready: "False", also: Reconciling, reason: ReferenceNotFound, message: acme/shop}
