---
# Source: geminga-cluster/templates/etcd-ha/members.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: demo-etcd-ha
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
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
      from:
        - podSelector:
            matchLabels: {geminga.io/cluster: demo}
        - podSelector:
            matchLabels: {app.kubernetes.io/instance: demo, app.kubernetes.io/component: etcd-jobs}
    - ports:
        - {port: 2379, protocol: TCP}
        - {port: 2380, protocol: TCP}
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: geminga-cluster
              app.kubernetes.io/instance: demo
              app.kubernetes.io/component: etcd
    - ports:
        - {port: 2381, protocol: TCP}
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
# Source: geminga-cluster/templates/etcd-ha/members.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: demo-etcd-ha
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
spec:
  minAvailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: geminga-cluster
      app.kubernetes.io/instance: demo
      app.kubernetes.io/component: etcd
---
# Source: geminga-cluster/templates/etcd-ha/certificates.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: demo-etcd-ha-job
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
---
# Source: geminga-cluster/templates/etcd-ha/members.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: demo-etcd-ha
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
---
# Source: geminga-cluster/templates/etcd-ha/certificates.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: demo-etcd-ha-job
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [demo-etcd-ha-ca]
    verbs: [get, create, patch]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [demo-etcd-ha-ca, demo-etcd-ha-member, demo-etcd-ha-client]
    verbs: [get, create, patch]
---
# Source: geminga-cluster/templates/etcd-ha/members.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: demo-etcd-ha
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [demo-etcd-ha-volumes]
    verbs: [get, create, patch]
---
# Source: geminga-cluster/templates/etcd-ha/certificates.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: demo-etcd-ha-job
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: demo-etcd-ha-job}
subjects:
  - {kind: ServiceAccount, name: demo-etcd-ha-job, namespace: messaging}
---
# Source: geminga-cluster/templates/etcd-ha/members.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: demo-etcd-ha
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: demo-etcd-ha}
subjects:
  - {kind: ServiceAccount, name: demo-etcd-ha, namespace: messaging}
---
# Source: geminga-cluster/templates/etcd-ha/members.yaml
apiVersion: v1
kind: Service
metadata:
  name: demo-etcd-ha
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
spec:
  clusterIP: None
  # Members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/component: etcd
  ports:
    - {name: client, port: 2379, targetPort: client, protocol: TCP, appProtocol: tcp}
    - {name: peer, port: 2380, targetPort: peer, protocol: TCP, appProtocol: tcp}
---
# Source: geminga-cluster/templates/etcd-ha/members.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: demo-etcd-ha
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
  annotations:
    geminga.io/pod-hash: "999257076b408e2a"
spec:
  replicas: 3
  serviceName: demo-etcd-ha
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: geminga-cluster
      app.kubernetes.io/instance: demo
      app.kubernetes.io/component: etcd
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: geminga-cluster
        app.kubernetes.io/instance: demo
        app.kubernetes.io/component: etcd
    spec:
      serviceAccountName: demo-etcd-ha
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: geminga-cluster
                  app.kubernetes.io/instance: demo
                  app.kubernetes.io/component: etcd
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - {key: topology.kubernetes.io/zone, operator: In, values: ["eu-west-1a","eu-west-1b","eu-west-1c"]}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          minDomains: 3
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: geminga-cluster
              app.kubernetes.io/instance: demo
              app.kubernetes.io/component: etcd
      initContainers:
        - name: prepare
          image: "geminga:0.5.0"
          imagePullPolicy: IfNotPresent
          args:
            - kube
            - etcd
            - prepare
            - --namespace=messaging
            - --volumes=demo-etcd-ha-volumes
            - --members=https://demo-etcd-ha-0.demo-etcd-ha.messaging.svc:2379,https://demo-etcd-ha-1.demo-etcd-ha.messaging.svc:2379,https://demo-etcd-ha-2.demo-etcd-ha.messaging.svc:2379
            - --etcd-tls=/etc/geminga/etcd-tls
            - '--etcd-config={"advertise-client-urls":"https://$(POD_NAME).demo-etcd-ha.messaging.svc:2379","auto-compaction-mode":"periodic","auto-compaction-retention":"10m","client-transport-security":{"cert-file":"/etc/geminga/etcd-tls/tls.crt","client-cert-auth":true,"key-file":"/etc/geminga/etcd-tls/tls.key","trusted-ca-file":"/etc/geminga/etcd-tls/ca.crt"},"data-dir":"/data/etcd","enable-grpc-gateway":false,"feature-gates":"InitialCorruptCheck=true,CompactHashCheck=true","initial-advertise-peer-urls":"https://$(POD_NAME).demo-etcd-ha.messaging.svc:2380","initial-cluster":"demo-etcd-ha-0=https://demo-etcd-ha-0.demo-etcd-ha.messaging.svc:2380,demo-etcd-ha-1=https://demo-etcd-ha-1.demo-etcd-ha.messaging.svc:2380,demo-etcd-ha-2=https://demo-etcd-ha-2.demo-etcd-ha.messaging.svc:2380","listen-client-http-urls":"https://127.0.0.1:2382","listen-client-urls":"https://0.0.0.0:2379","listen-metrics-urls":"http://0.0.0.0:2381","listen-peer-urls":"https://0.0.0.0:2380","name":"$(POD_NAME)","peer-transport-security":{"allowed-hostname":["demo-etcd-ha.messaging.svc"],"cert-file":"/etc/geminga/etcd-tls/tls.crt","client-cert-auth":true,"key-file":"/etc/geminga/etcd-tls/tls.key","skip-client-san-verification":true,"trusted-ca-file":"/etc/geminga/etcd-tls/ca.crt"},"quota-backend-bytes":4294967296}'
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /etc/geminga/etcd-tls, readOnly: true}
      containers:
        - name: etcd
          image: "quay.io/coreos/etcd:v3.7.2"
          imagePullPolicy: IfNotPresent
          command: [etcd]
          args: [--config-file=/data/etcd/member/config.json]
          # For `kubectl exec POD -- etcdctl`.
          env:
            - {name: ETCDCTL_ENDPOINTS, value: "https://127.0.0.1:2379"}
            - {name: ETCDCTL_CACERT, value: /etc/geminga/etcd-tls/ca.crt}
            - {name: ETCDCTL_CERT, value: /etc/geminga/etcd-tls/tls.crt}
            - {name: ETCDCTL_KEY, value: /etc/geminga/etcd-tls/tls.key}
          ports:
            - {name: client, containerPort: 2379, protocol: TCP}
            - {name: peer, containerPort: 2380, protocol: TCP}
            - {name: health, containerPort: 2381, protocol: TCP}
          startupProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 2
            failureThreshold: 300
          # Needs a quorum, so a rolling update and the disruption budget wait for a member that has caught up.
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 5
            timeoutSeconds: 5
          # Needs no quorum, and outlasts a defragmentation.
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 18
          resources:
            requests:
              cpu: 250m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /etc/geminga/etcd-tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: demo-etcd-ha-member, defaultMode: 288} # 0440
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 16Gi
---
# Source: geminga-cluster/templates/etcd-ha/certificates.yaml
# A Job cannot be changed, so another spec has another name.
apiVersion: batch/v1
kind: Job
metadata:
  name: demo-etcd-ha-tls-38fce696
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
spec:
  backoffLimit: 20
  template:
    metadata:
      labels:
        app.kubernetes.io/name: geminga-cluster
        app.kubernetes.io/instance: demo
        app.kubernetes.io/component: etcd-jobs
    spec:
      restartPolicy: Never
      serviceAccountName: demo-etcd-ha-job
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
          args:
            - kube
            - certificates
            - demo-etcd-ha-ca
            - --namespace=messaging
            - --issue=demo-etcd-ha-member=demo-etcd-ha.messaging.svc,demo-etcd-ha-0.demo-etcd-ha.messaging.svc,demo-etcd-ha-1.demo-etcd-ha.messaging.svc,demo-etcd-ha-2.demo-etcd-ha.messaging.svc,127.0.0.1
            - --issue=demo-etcd-ha-client=demo-etcd-ha-client.messaging.svc
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
---
# Source: geminga-cluster/templates/etcd-ha/certificates.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: demo-etcd-ha-job
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
spec:
  schedule: "@hourly"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3000
      backoffLimit: 0
      template:
        metadata:
          labels:
            app.kubernetes.io/name: geminga-cluster
            app.kubernetes.io/instance: demo
            app.kubernetes.io/component: etcd-jobs
        spec:
          restartPolicy: Never
          serviceAccountName: demo-etcd-ha-job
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
              args:
                - kube
                - certificates
                - demo-etcd-ha-ca
                - --namespace=messaging
                - --issue=demo-etcd-ha-member=demo-etcd-ha.messaging.svc,demo-etcd-ha-0.demo-etcd-ha.messaging.svc,demo-etcd-ha-1.demo-etcd-ha.messaging.svc,demo-etcd-ha-2.demo-etcd-ha.messaging.svc,127.0.0.1
                - --issue=demo-etcd-ha-client=demo-etcd-ha-client.messaging.svc
              resources:
                requests: {cpu: 10m, memory: 32Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
            - name: defragment
              image: "geminga:0.5.0"
              imagePullPolicy: IfNotPresent
              args:
                - kube
                - etcd
                - defragment
                - --etcd-tls=/etc/geminga/etcd-tls
                - --members=https://demo-etcd-ha-0.demo-etcd-ha.messaging.svc:2379,https://demo-etcd-ha-1.demo-etcd-ha.messaging.svc:2379,https://demo-etcd-ha-2.demo-etcd-ha.messaging.svc:2379
              resources:
                requests: {cpu: 10m, memory: 32Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: tls, mountPath: /etc/geminga/etcd-tls, readOnly: true}
          volumes:
            # Optional, so that the other container can issue a deleted Secret again.
            - name: tls
              secret: {secretName: demo-etcd-ha-client, optional: true, defaultMode: 288} # 0440

---
# Source: geminga-cluster/templates/cluster.yaml
apiVersion: geminga.io/v1alpha1
kind: BookiePool
metadata:
  name: demo-zone-eu-west-1a
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  cluster: demo
  nodeSelector:
    topology.kubernetes.io/zone: eu-west-1a
  replicas: 1
  resources:
    limits:
      memory: 4Gi
    requests:
      cpu: "1"
      memory: 2Gi
  storage:
    size: 1Ti
  zone: eu-west-1a
---
# Source: geminga-cluster/templates/cluster.yaml
apiVersion: geminga.io/v1alpha1
kind: BookiePool
metadata:
  name: demo-zone-eu-west-1b
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  cluster: demo
  nodeSelector:
    topology.kubernetes.io/zone: eu-west-1b
  replicas: 1
  resources:
    limits:
      memory: 4Gi
    requests:
      cpu: "1"
      memory: 2Gi
  storage:
    size: 1Ti
  zone: eu-west-1b
---
# Source: geminga-cluster/templates/cluster.yaml
apiVersion: geminga.io/v1alpha1
kind: BookiePool
metadata:
  name: demo-zone-eu-west-1c
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  cluster: demo
  nodeSelector:
    topology.kubernetes.io/zone: eu-west-1c
  replicas: 1
  resources:
    limits:
      memory: 4Gi
    requests:
      cpu: "1"
      memory: 2Gi
  storage:
    size: 1Ti
  zone: eu-west-1c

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
      - https://demo-etcd-ha-0.demo-etcd-ha.messaging.svc:2379
      - https://demo-etcd-ha-1.demo-etcd-ha.messaging.svc:2379
      - https://demo-etcd-ha-2.demo-etcd-ha.messaging.svc:2379
    prefix: ""
    tlsSecret: demo-etcd-ha-client
  brokers:
    replicas: 3
    resources:
      limits:
        memory: 2Gi
      requests:
        cpu: "1"
        memory: 1Gi
    zones:
    - eu-west-1a
    - eu-west-1b
    - eu-west-1c
---
# Source: geminga-cluster/templates/etcd-ha/members.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: demo-etcd-ha
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
    app.kubernetes.io/component: etcd
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: geminga-cluster
      app.kubernetes.io/instance: demo
      app.kubernetes.io/component: etcd
  podMetricsEndpoints:
    - port: health
      interval: 30s
      relabelings:
        - {action: replace, targetLabel: geminga_cluster, replacement: messaging/demo}
        - {action: replace, targetLabel: geminga_role, replacement: etcd}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}

---
# Source: geminga-cluster/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: demo
  namespace: messaging
  labels:
    app.kubernetes.io/name: geminga-cluster
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: geminga-cluster-0.5.0
spec:
  selector:
    matchLabels:
      geminga.io/cluster: demo
  podMetricsEndpoints:
    - port: health
      interval: 30s
      relabelings:
        - {action: replace, targetLabel: geminga_cluster, replacement: messaging/demo}
        - {action: replace, targetLabel: geminga_role, sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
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
          value: http://demo-broker.messaging.svc:8650
      resources:
        requests: {cpu: 10m, memory: 32Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}

