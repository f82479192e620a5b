fact: all bookies stop together, and keep their drains and volumes
kind: BookiePool
spec: {storage: {size: 20Gi}}
cluster: {stopped: true}
before: {clusterId: c1, drains: [{bookie: pool-bookie-3}]}
world: {running: 4, oldSpec: {}}
expect: {actions: [apply StatefulSet pool-bookie with 0 replicas], ready: "False", also: Reconciling, reason: Stopping, notApplied: [20Gi], status: {drains: [{bookie: pool-bookie-3}]}}
