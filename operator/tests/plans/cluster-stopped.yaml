fact: a cluster without pods is stopped, and nothing is in progress
kind: GemingaCluster
spec: {stopped: true}
before: {bookies: 3}
world: {brokers: {}, oldCluster: {brokers: {replicas: 0}}, server: {silent: stopped}}
expect: {actions: [], ready: "False", reason: Stopped, status: {bookies: 0}}
