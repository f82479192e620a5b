# RocketMQ's listener behind a load balancer, with TLS, grants and a network policy.
secure: true
etcd: {endpoints: ["https://etcd.example:2379"], tlsSecret: etcd-tls}
listeners:
  rocketmq: {enabled: true, advertise: "rocketmq.example:9876", service: {type: LoadBalancer}}
networkPolicy: {enabled: true}
