fact: each disk gets a claim, a mount and a data directory
kind: BookiePool
spec: {storage: {size: 10Gi, disks: 3}}
world: {server: {silent: connection refused}}
expect:
  actions: [apply Service pool-bookie, apply StatefulSet pool-bookie with 3 replicas]
  ready: "False"
  also: Reconciling
  reason: Starting
  applied: ['"metadata":{"name":"data2"}', '"mountPath":"/data/disk2"', "--bookie-extra-data-dirs=/data/disk1/bookie,/data/disk2/bookie"]
