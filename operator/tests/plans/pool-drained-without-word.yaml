fact: the volume of a bookie that the server does not know stays unless the bookie says that it was decommissioned
kind: BookiePool
world:
  running: 3
  pods: {pool-bookie-1: {ready: false, stopped: true}}
  bookies: {pool-bookie-1: null}
expect: {actions: [], ready: "False", also: Reconciling, reason: Starting}
