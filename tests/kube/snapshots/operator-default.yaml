---
# Source: geminga-operator/templates/deployment.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: geminga-operator
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-operator
    app.kubernetes.io/instance: geminga-operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-operator-0.5.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: geminga-operator
      app.kubernetes.io/instance: geminga-operator

---
# Source: geminga-operator/templates/rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: geminga-operator
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-operator
    app.kubernetes.io/instance: geminga-operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-operator-0.5.0
---
# Source: geminga-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: geminga-operator
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-operator
    app.kubernetes.io/instance: geminga-operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-operator-0.5.0
rules:
  # Custom resources. The operator never writes a spec: it changes only status and, on most kinds, finalizers.
  - apiGroups: [geminga.io]
    resources: [gemingaclusters, bookiepools, gemingaconnections, mirrors, schemas, tenants, topicnamespaces, topics, subscriptions, grants, principals, gemingaaccesses]
    verbs: [get, list, watch]
  - apiGroups: [geminga.io]
    resources: [tenants, topicnamespaces, topics, subscriptions, grants, principals]
    verbs: [patch]
  - apiGroups: [geminga.io]
    resources: [amqppolicies, amqpexchanges, amqpqueues, amqpbindings]
    verbs: [get, list, watch, patch]
  - apiGroups: [geminga.io]
    resources:
      - gemingaclusters/status
      - bookiepools/status
      - gemingaconnections/status
      - mirrors/status
      - schemas/status
      - tenants/status
      - topicnamespaces/status
      - topics/status
      - subscriptions/status
      - grants/status
      - principals/status
      - gemingaaccesses/status
      - amqppolicies/status
      - amqpexchanges/status
      - amqpqueues/status
      - amqpbindings/status
    verbs: [patch]
  # To own what it makes, where the API server asks for that.
  - apiGroups: [geminga.io]
    resources: [gemingaclusters/finalizers, bookiepools/finalizers]
    verbs: [update]
  # Objects that the operator creates.
  - apiGroups: [apps]
    resources: [deployments, statefulsets]
    verbs: [get, list, watch, create, patch]
  # A claim template cannot be changed: the StatefulSet is made anew around its pods.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [delete]
  # Those of listeners go when they leave the spec.
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch]
  # One bookie at a time is replaced. An annotation lets the bookie of a lost disk start on an empty volume.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, patch, delete]
  # Volume claims are expanded, and deleted after a drain or on request for a lost disk.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch, patch, delete]
  # These rights are deleted with the namespace, so the operator removes its finalizers when that begins.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # A cluster's encryption key.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  # The CA by which it knows a server.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get]
  # At a server it acts as an account of the object's namespace: this one, which it makes, or a connection's.
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames: [geminga-cluster-admin]
    verbs: [get, create, patch]
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [geminga-cluster-admin]
    verbs: [create]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
# Source: geminga-operator/templates/rbac.yaml
# Of several operators the one with the Lease works.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: geminga-operator-lease
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-operator
    app.kubernetes.io/instance: geminga-operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-operator-0.5.0
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [geminga-operator]
    verbs: [get, update]
---
# Source: geminga-operator/templates/rbac.yaml
# The Secrets of Principals and Mirrors. This is never a ClusterRole.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: geminga-operator-secrets
  namespace: "messaging"
  labels:
    app.kubernetes.io/name: geminga-operator
    app.kubernetes.io/instance: geminga-operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-operator-0.5.0
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, update]
---
# Source: geminga-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: geminga-operator
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-operator
    app.kubernetes.io/instance: geminga-operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-operator-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: geminga-operator
subjects:
  - kind: ServiceAccount
    name: geminga-operator
    namespace: messaging
---
# Source: geminga-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: geminga-operator-lease
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-operator
    app.kubernetes.io/instance: geminga-operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-operator-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: geminga-operator-lease
subjects:
  - kind: ServiceAccount
    name: geminga-operator
    namespace: messaging
---
# Source: geminga-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: geminga-operator-secrets
  namespace: "messaging"
  labels:
    app.kubernetes.io/name: geminga-operator
    app.kubernetes.io/instance: geminga-operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-operator-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: geminga-operator-secrets
subjects:
  - kind: ServiceAccount
    name: geminga-operator
    namespace: messaging

---
# Source: geminga-operator/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: geminga-operator
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-operator
    app.kubernetes.io/instance: geminga-operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-operator-0.5.0
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: geminga-operator
      app.kubernetes.io/instance: geminga-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: geminga-operator
        app.kubernetes.io/instance: geminga-operator
        app.kubernetes.io/version: "0.5.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: geminga-operator-0.5.0
    spec:
      serviceAccountName: geminga-operator
      enableServiceLinks: false
      terminationGracePeriodSeconds: 20
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: operator
          image: "geminga:0.5.0"
          imagePullPolicy: IfNotPresent
          args: [operator]
          env:
            - name: GEMINGA_OPERATOR_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: GEMINGA_OPERATOR_NAMESPACE
              value: "messaging"
            - name: GEMINGA_OPERATOR_LEASE_NAMESPACE
              value: messaging
            - name: GEMINGA_OPERATOR_HEALTH_LISTEN
              value: 0.0.0.0:8651
            - name: GEMINGA_OPERATOR_RESYNC_MS
              value: "60000"
            - name: GEMINGA_LOG_FORMAT
              value: json
            - name: GEMINGA_LOG_LEVEL
              value: "info"
          ports:
            - {name: health, containerPort: 8651, protocol: TCP}
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 10
            failureThreshold: 6
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: geminga-operator
              app.kubernetes.io/instance: geminga-operator
