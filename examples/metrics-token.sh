#!/usr/bin/env bash
# Lets Prometheus scrape the brokers of the secure cluster demo. The token goes into a Secret, and only its hash into the Principal.
set -euo pipefail
token=gmt_$(openssl rand -hex 32)
printf %s "$token" | kubectl -n messaging create secret generic demo-metrics --from-file=token=/dev/stdin
kubectl -n messaging apply -f - <<END
apiVersion: geminga.io/v1alpha1
kind: Principal
metadata: {name: prometheus}
spec: {clusterRef: {name: demo}, name: "user:prometheus", tokenHashes: ["$(printf %s "$token" | sha256sum | cut -c-64)"]}
---
apiVersion: geminga.io/v1alpha1
kind: Grant
metadata: {name: prometheus}
spec: {clusterRef: {name: demo}, principal: "user:prometheus", role: view, scope: /}
END
