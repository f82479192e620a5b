# Listeners in both spellings, which are merged; a port that is not the usual one; a held feature level.
secure: true
etcd: {endpoints: ["https://etcd.example:2379"], tlsSecret: etcd-tls}
kafka: {enabled: true}
service: {annotations: {example.com/internal: "true"}}
listeners:
  grpc: {service: {type: LoadBalancer}}
  kafka: {port: 9093, namespace: acme/shop, service: {type: NodePort}}
featureLevelMax: 9
networkPolicy: {enabled: true}
