fact: a ConfigMap with only another CA is refused while pods run
kind: GemingaCluster
spec: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: d}}
world: {brokers: {}, oldCluster: {tls: {brokerSecret: a, bookieSecret: b, caConfigMap: c}}, members: {authorities: {c: "-----BEGIN CERTIFICATE-----\nAA\n-----END CERTIFICATE-----\n", d: "-----BEGIN CERTIFICATE-----\nBB\n-----END CERTIFICATE-----\n"}}}
expect: {actions: [], ready: "True", also: Stalled, reason: InvalidSpec, message: put both CAs into both ConfigMaps}
