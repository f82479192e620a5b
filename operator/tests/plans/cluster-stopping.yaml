fact: a stopped cluster has no brokers whatever their number, and a deleted pool keeps running until they are gone
kind: GemingaCluster
spec: {stopped: true, brokers: {replicas: 7}}
before: {deletedPools: [{name: old}]}
world: {brokers: {}, oldCluster: {}, server: {silent: stopped}, maintenance: {deletedPools: [{name: old, left: {set: {replicas: 2}}}]}}
expect: {actions: ["apply Deployment demo-broker with image geminga:1"], ready: "False", also: Reconciling, reason: Stopping, applied: ['"replicas":0']}
