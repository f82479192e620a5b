---
# Source: geminga-cluster/templates/networkpolicy.yaml
# Brokers: clients, other brokers (who pass streams on), the operator and `helm test` on 8650.
# Health and metrics (8651) are open, to probes and metrics scrapers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: demo-broker
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  podSelector:
    matchLabels:
      geminga.io/cluster: demo
      app.kubernetes.io/component: broker
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 8650, protocol: TCP}
    - ports:
        - {port: 8651, protocol: TCP}
---
# Source: geminga-cluster/templates/networkpolicy.yaml
# Bookies: brokers, and bookies that copy, on 8660.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: demo-bookie
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  podSelector:
    matchLabels:
      geminga.io/cluster: demo
      app.kubernetes.io/component: bookie
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 8660, protocol: TCP}
      from:
        - podSelector:
            matchLabels: {geminga.io/cluster: demo}
    - ports:
        - {port: 8651, protocol: TCP}
---
# Source: geminga-cluster/templates/networkpolicy.yaml
# The bundled etcd: brokers and bookies on its client ports, probes on 2381.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: demo-etcd
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: geminga-cluster
      app.kubernetes.io/instance: demo
      app.kubernetes.io/component: etcd
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 2379, protocol: TCP}
        - {port: 2378, protocol: TCP}
      from:
        - podSelector:
            matchLabels: {geminga.io/cluster: demo}
    - ports:
        - {port: 2381, protocol: TCP}

---
# Source: geminga-cluster/templates/certificates.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: demo-certificates
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
---
# Source: geminga-cluster/templates/certificates.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: demo-certificates
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [demo-ca]
    verbs: [get, create, patch]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [demo-ca, demo-bookie-tls, demo-broker-tls, demo-etcd-tls]
    verbs: [get, create, patch]
---
# Source: geminga-cluster/templates/certificates.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: demo-certificates
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: demo-certificates
subjects:
  - kind: ServiceAccount
    name: demo-certificates
    namespace: messaging
---
# Source: geminga-cluster/templates/etcd.yaml
# For development only: one member, no backup.
apiVersion: v1
kind: Service
metadata:
  name: demo-etcd
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/component: etcd
  ports:
    - {name: client, port: 2379, targetPort: client, protocol: TCP}
    - {name: client-tls, port: 2378, targetPort: client-tls, protocol: TCP}
---
# Source: geminga-cluster/templates/etcd.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: demo-etcd
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
spec:
  replicas: 1
  serviceName: demo-etcd
  selector:
    matchLabels:
      app.kubernetes.io/name: geminga-cluster
      app.kubernetes.io/instance: demo
      app.kubernetes.io/component: etcd
  # Without it every message is lost: it stays until somebody deletes it by hand.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: geminga-cluster
        app.kubernetes.io/instance: demo
        app.kubernetes.io/component: etcd
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: etcd
          image: "quay.io/coreos/etcd:v3.7.2"
          imagePullPolicy: IfNotPresent
          command: [etcd]
          env:
            # While pods still use the other port, the operator adds its URL in this annotation.
            - name: ALSO_LISTEN
              valueFrom:
                fieldRef: {apiVersion: v1, fieldPath: "metadata.annotations['geminga.io/also-listen']"}
          args:
            - --name=demo-etcd
            - --data-dir=/data/etcd
            - --listen-client-urls=https://0.0.0.0:2378$(ALSO_LISTEN)
            - --advertise-client-urls=https://demo-etcd.messaging.svc:2378
            # These files are read only for an https URL.
            - --cert-file=/etc/geminga/tls/tls.crt
            - --key-file=/etc/geminga/tls/tls.key
            - --trusted-ca-file=/etc/geminga/tls/ca.crt
            - --client-cert-auth
            # Brokers and bookies show this same certificate. The CA may have issued others.
            - --client-cert-allowed-hostname=demo-etcd.messaging.svc
            - --enable-grpc-gateway=false
            # There are no other members.
            - --listen-peer-urls=http://127.0.0.1:2380
            - --initial-advertise-peer-urls=http://127.0.0.1:2380
            - --initial-cluster=demo-etcd=http://127.0.0.1:2380
            # Health and metrics, apart from what clients may do.
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --quota-backend-bytes=1073741824
            - --auto-compaction-mode=periodic
            - --auto-compaction-retention=10m
          ports:
            - {name: client, containerPort: 2379, protocol: TCP}
            - {name: client-tls, containerPort: 2378, protocol: TCP}
            - {name: health, containerPort: 2381, protocol: TCP}
          # It answers once its log is read, which may take a while.
          startupProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 2
            failureThreshold: 150
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /etc/geminga/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: demo-etcd-tls, defaultMode: 288} # 0440
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 4Gi

---
# Source: geminga-cluster/templates/certificates.yaml
# No hook: one before the release would wait for the release's Certificates, and one after it, under --wait, for a cluster that
# waits for it. A Job cannot be changed, so another spec has another name.
apiVersion: batch/v1
kind: Job
metadata:
  name: demo-certificates-4d4569e9
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  backoffLimit: 20
  template:
    metadata:
      labels:
        app.kubernetes.io/name: geminga-cluster
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: geminga-cluster-0.5.0
        app.kubernetes.io/component: certificates
    spec:
      restartPolicy: Never
      serviceAccountName: demo-certificates
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: certificates
          image: "geminga:0.5.0"
          imagePullPolicy: IfNotPresent
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          args:
            - kube
            - certificates
            - demo-ca
            - --namespace=messaging
            - "--issue=demo-bookie-tls=geminga://demo.messaging/bookie,demo-bookie.messaging.svc"
            - "--issue=demo-broker-tls=geminga://demo.messaging/broker,demo-broker.messaging.svc,demo-broker.messaging.svc.cluster.local,demo-broker.messaging,demo-broker"
            - "--issue=demo-etcd-tls=demo-etcd.messaging.svc,127.0.0.1"
---
# Source: geminga-cluster/templates/certificates.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: demo-certificates
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  schedule: "@daily"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      template:
        metadata:
          labels:
            app.kubernetes.io/name: geminga-cluster
            app.kubernetes.io/instance: demo
            app.kubernetes.io/managed-by: Helm
            helm.sh/chart: geminga-cluster-0.5.0
            app.kubernetes.io/component: certificates
        spec:
          restartPolicy: Never
          serviceAccountName: demo-certificates
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: certificates
              image: "geminga:0.5.0"
              imagePullPolicy: IfNotPresent
              resources:
                requests: {cpu: 10m, memory: 32Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              args:
                - kube
                - certificates
                - demo-ca
                - --namespace=messaging
                - "--issue=demo-bookie-tls=geminga://demo.messaging/bookie,demo-bookie.messaging.svc"
                - "--issue=demo-broker-tls=geminga://demo.messaging/broker,demo-broker.messaging.svc,demo-broker.messaging.svc.cluster.local,demo-broker.messaging,demo-broker"
                - "--issue=demo-etcd-tls=demo-etcd.messaging.svc,127.0.0.1"

---
# Source: geminga-cluster/templates/cluster.yaml
apiVersion: geminga.io/v1alpha1
kind: BookiePool
metadata:
  name: demo-main
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  cluster: demo
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
  storage:
    size: 2Gi

---
# Source: geminga-cluster/templates/cluster.yaml
apiVersion: geminga.io/v1alpha1
kind: GemingaCluster
metadata:
  name: demo
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  image: "geminga:0.5.0"
  imagePullPolicy: IfNotPresent
  etcd:
    endpoints:
      - https://demo-etcd.messaging.svc:2378
    prefix: ""
    tlsSecret: demo-etcd-tls
  tls:
    internal: require
    clients: require
    brokerSecret: "demo-broker-tls"
    bookieSecret: "demo-bookie-tls"
    caConfigMap: demo-ca
  auth:
    encryptionKeySecret: demo-encryption
    mode: "on"
  brokers:
    autoCreateTopics: true
    resources:
      requests:
        cpu: 50m
        memory: 64Mi
---
# Source: geminga-cluster/templates/tests/check.yaml
# `helm test`: publishes, consumes and accepts through the Service, and waits for a cluster that still starts.
apiVersion: v1
kind: Pod
metadata:
  name: demo-check
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: check
  annotations:
    helm.sh/hook: test
    # One that failed stays, for its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  # The operator makes it, and it needs no grant.
  serviceAccountName: geminga-cluster-admin
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: check
      image: "geminga:0.5.0"
      imagePullPolicy: IfNotPresent
      args: [cluster, check, --timeout, 2m]
      env:
        - name: GEMINGA_SERVER
          value: https://demo-broker.messaging.svc:8650
        - {name: GEMINGA_CA_FILE, value: /etc/geminga/client/ca.crt}
        - {name: GEMINGA_TOKEN_FILE, value: /etc/geminga/client/token}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: client, mountPath: /etc/geminga/client, readOnly: true}
  volumes:
    - name: client
      projected:
        sources:
          - configMap: {name: demo-ca}
          - serviceAccountToken: {path: token, audience: "geminga", expirationSeconds: 600}

