secure: true
etcd: {endpoints: ["https://etcd.example:2379"], tlsSecret: etcd-tls}
tls:
  issuerRef: {name: messaging-ca, kind: Issuer}
  clientCaSecret: clients-ca
  hosts: [geminga.example, 192.0.2.7]
auth:
  mode: on
  admins: ["group:corp:platform"]
  issuers: [{name: corp, url: "https://login.example", caConfigMap: corp-ca}]
  weights: {acme: 4}
podMonitor: {enabled: true}
