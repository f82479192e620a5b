fact: a wanted bookie that says it was decommissioned gets an empty volume, although an uninstall has deleted the note of its drain
kind: BookiePool
world:
  running: 3
  pods: {pool-bookie-1: {ready: false, stopped: true, decommissioned: true}}
  bookies: {pool-bookie-1: null}
expect:
  actions: [discard claim data-pool-bookie-1, replace pod pool-bookie-1]
  ready: "False"
  also: Reconciling
  reason: Starting
  message: pool-bookie-1 was drained
