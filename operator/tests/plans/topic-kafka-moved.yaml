fact: a retention that moves from the policies to Kafka's configuration is never un-set
kind: Topic
spec: {kafkaConfig: {retention.ms: 6}}
before: {managedPolicies: [retention_ms]}
observed: {found: {topic: {segments: 1}}, ownPolicies: {retention_ms: 6}}
expect: {actions: ["note policies kafka:retention.ms, retention_ms"], ready: "True", reason: AsSpecified, status: {managedPolicies: ["kafka:retention.ms"]}}
