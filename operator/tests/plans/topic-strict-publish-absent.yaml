fact: a topic keeps its own strictPublish if the spec has none
kind: Topic
observed: {found: {topic: {segments: 1, strictPublish: true}}}
expect: {actions: [], ready: "True", reason: AsSpecified}
