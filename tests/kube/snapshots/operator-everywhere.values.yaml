replicas: 1
fullnameOverride: geminga
image:
  repository: registry.example:5000/team/geminga
  tag: "2.0"
  pullPolicy: Always
  pullSecrets: [registry]
watchNamespace: "*"
resyncMs: 3600000
logLevel: info,geminga_operator=debug
crds: {install: false}
resources:
  limits: {cpu: 2, memory: 1Gi}
nodeSelector: {kubernetes.io/os: linux}
tolerations:
  - {key: infra, operator: Exists, effect: NoSchedule}
podMonitor:
  enabled: true
  labels: {release: prometheus}
networkPolicy: {enabled: true}
connectionAccounts: [team]
tlsSecret: operator-tls
