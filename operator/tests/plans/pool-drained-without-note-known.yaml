fact: the volume of a bookie that says it was decommissioned stays while the server has a cookie of that name
kind: BookiePool
world:
  running: 3
  pods: {pool-bookie-1: {ready: false, stopped: true, decommissioned: true}}
  bookies: {pool-bookie-1: {registered: false}}
expect: {actions: [], ready: "False", also: Reconciling, reason: Starting}
