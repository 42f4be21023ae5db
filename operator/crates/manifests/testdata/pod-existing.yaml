apiVersion: v1
kind: Pod
metadata:
  annotations:
    cluster-autoscaler.kubernetes.io/safe-to-evict: 'true'
    note: x
    quorate.dev/membership: cdd48d4524601b8a
    quorate.dev/start: existing
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: orders
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    app.kubernetes.io/version: 0.1.0
    quorate.dev/cluster: orders
    quorate.dev/member: orders-7
    quorate.dev/revision: 1a53b66512f5
    quorate.dev/voter: 'false'
    team: orders
  name: orders-7
  namespace: shop
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: QuorateMember
    name: orders-7
    uid: 22222222-2222-2222-2222-222222222222
spec:
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
        - matchExpressions:
          - key: disk
            operator: In
            values:
            - ssd
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
      - podAffinityTerm:
          labelSelector:
            matchLabels:
              quorate.dev/cluster: orders
          topologyKey: kubernetes.io/hostname
        weight: 100
  automountServiceAccountToken: false
  containers:
  - args:
    - --name=orders-7
    - --data-dir=/var/lib/quorate/data
    - --listen-peer-urls=http://0.0.0.0:2380
    - --listen-client-urls=http://0.0.0.0:2379
    - --listen-metrics-urls=http://0.0.0.0:2381
    - --initial-advertise-peer-urls=http://c:2380
    - --advertise-client-urls=http://orders-7.orders-peers.shop.svc.cluster.local:2379
    - --initial-cluster-token=shop-orders-11111111-1111-1111-1111-111111111111
    - --initial-cluster-state=existing
    - --initial-cluster=orders-3=http://a:2380,orders-3=http://b:2380,orders-7=http://c:2380
    - --strict-reconfig-check=true
    - --max-learners=2
    - --feature-gates=InitialCorruptCheck=true,CompactHashCheck=true
    - --quota-backend-bytes=8589934592
    - --prefix-budgets=/registry/events/=1073741824,logs/=1000
    - --auto-compaction-mode=revision
    - --auto-compaction-retention=1000
    - --auto-defrag=false
    - --snapshot-count=5000
    - --heartbeat-interval=50
    - --election-timeout=1500
    image: registry.example/quorate:0.1.0
    imagePullPolicy: Always
    livenessProbe:
      failureThreshold: 6
      httpGet:
        path: /livez
        port: metrics
        scheme: HTTP
      periodSeconds: 5
      timeoutSeconds: 5
    name: quorate
    ports:
    - containerPort: 2379
      name: client
      protocol: TCP
    - containerPort: 2380
      name: peer
      protocol: TCP
    - containerPort: 2381
      name: metrics
      protocol: TCP
    readinessProbe:
      failureThreshold: 2
      httpGet:
        path: /readyz?exclude=NothingCommits
        port: metrics
        scheme: HTTP
      periodSeconds: 2
      timeoutSeconds: 5
    resources:
      limits:
        memory: 2Gi
      requests:
        cpu: 500m
        memory: 2Gi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
      runAsNonRoot: true
    startupProbe:
      failureThreshold: 3600
      httpGet:
        path: /livez
        port: metrics
        scheme: HTTP
      periodSeconds: 1
      timeoutSeconds: 5
    terminationMessagePolicy: FallbackToLogsOnError
    volumeMounts:
    - mountPath: /var/lib/quorate
      name: data
  enableServiceLinks: false
  hostname: orders-7
  imagePullSecrets:
  - name: pull
  nodeSelector:
    disk: ssd
  priorityClassName: high
  restartPolicy: Always
  securityContext:
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault
  subdomain: orders-peers
  terminationGracePeriodSeconds: 30
  tolerations:
  - key: store
    operator: Exists
  volumes:
  - name: data
    persistentVolumeClaim:
      claimName: data-orders-7
