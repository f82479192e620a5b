fact: an existing topic gets the strictPublish of its spec
kind: Topic
spec: {strictPublish: true}
observed: {found: {topic: {segments: 1, strictPublish: false}}}
expect: {actions: [update topic public/default/orders], ready: "True", reason: AsSpecified}
