fact: bookies run for as long as a broker does, and a lower number drains none of a stopping pool
kind: BookiePool
spec: {replicas: 2}
cluster: {stopped: true}
world: {running: 3, members: {all: [{name: pod demo-broker-x, isBroker: true}]}}
expect: {actions: [], ready: "False", also: Reconciling, reason: Stopping, message: pod demo-broker-x}
