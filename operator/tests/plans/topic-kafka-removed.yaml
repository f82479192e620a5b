fact: a name that left Kafka's configuration five minutes ago is un-set
kind: Topic
nowMs: 300000
before: {managedPolicies: ["kafka:segment.ms"], removedPolicies: {"kafka:segment.ms": 0}}
observed: {found: {topic: {segments: 1}}, kafkaChanges: [segment.ms]}
expect: {actions: ["Kafka configuration of public/default/orders: un-set segment.ms"], ready: "True", reason: AsSpecified, status: {managedPolicies: []}}
