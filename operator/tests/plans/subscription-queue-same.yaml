fact: queue settings that are in force are left alone, also where the spec names a default
kind: Subscription
spec: {topic: public/default/orders, ttlMs: 0, expired: DeadLetter, backlogMaxMessages: 10, overflow: DropOldest}
observed: {found: {subscription: {kind: Exclusive, queue: {ttlMs: 0, expired: DeadLetter, backlogMaxMessages: 10}}}}
expect: {actions: [], ready: "True", reason: AsSpecified}
