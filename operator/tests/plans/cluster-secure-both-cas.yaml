fact: another ConfigMap with the old CA is accepted
kind: GemingaCluster
spec: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: d}}
world: {brokers: {}, oldCluster: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}, members: {authorities: {c: "-----BEGIN CERTIFICATE-----\nAA\n-----END CERTIFICATE-----\n", d: "-----BEGIN CERTIFICATE-----\nBB\n-----END CERTIFICATE-----\n-----BEGIN CERTIFICATE-----\nAA\n-----END CERTIFICATE-----\n"}}}
expect: {actions: ["apply Deployment demo-broker with image geminga:1"], ready: "True", also: Reconciling, reason: Applying}
