fact: a retention in both spellings is refused
kind: Topic
spec: {kafkaConfig: {retention.ms: 6}, policies: {retentionMs: 7}}
expect: {actions: [], ready: "False", also: Stalled, reason: InvalidSpec, message: both set retention.ms}
