fact: a pool that is created again with more disks leaves its bookies alone
kind: BookiePool
spec: {storage: {size: 10Gi, disks: 2}}
world: {running: 3, oldSpec: {storage: {size: 10Gi, disks: 1}}}
expect: {actions: [], ready: "True", also: Stalled, reason: InvalidSpec, message: the existing bookies have 1}
