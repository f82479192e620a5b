fact: a reinstalled pool cancels the drain of a bookie that it wants
kind: BookiePool
world: {running: 3, bookies: {pool-bookie-2: {draining: true, drain: {ledgersLeft: 7}}}}
expect:
  actions: ["note drains [pool-bookie-2]", cancel the drain of bookie pool-bookie-2]
  ready: "True"
  reason: AsSpecified
