fact: an administrator's drain of a bookie that stays is reported if it is blocked
kind: BookiePool
before: {clusterId: c1}
world: {running: 3, bookies: {pool-bookie-1: {draining: true, drain: {ledgersLeft: 7, blocked: too few}}}}
expect: {actions: [], ready: "True", also: Reconciling, reason: DrainBlocked, message: cancel the drain}
