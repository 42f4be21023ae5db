apiVersion: v1
kind: Pod
metadata:
  annotations:
    cluster-autoscaler.kubernetes.io/safe-to-evict: 'true'
    quorate.dev/start: existing
    quorate.dev/transport: Mixed
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: orders
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    app.kubernetes.io/version: 0.1.0
    quorate.dev/cluster: orders
    quorate.dev/member: orders-1
    quorate.dev/revision: 8b2fc4aa5403
    quorate.dev/voter: 'true'
  name: orders-1
  namespace: shop
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: QuorateMember
    name: orders-1
    uid: 22222222-2222-2222-2222-222222222222
spec:
  affinity:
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
    - --name=orders-1
    - --data-dir=/var/lib/quorate/data
    - --listen-peer-urls=http://0.0.0.0:2380,https://0.0.0.0:2380
    - --listen-client-urls=http://0.0.0.0:2379,https://0.0.0.0:2379
    - --listen-metrics-urls=http://0.0.0.0:2381
    - --initial-advertise-peer-urls=http://orders-1.orders-peers.shop.svc:2380
    - --advertise-client-urls=http://orders-1.orders-peers.shop.svc:2379
    - --initial-cluster-token=shop-orders-11111111-1111-1111-1111-111111111111
    - --initial-cluster-state=existing
    - --initial-cluster=orders-1=http://orders-1.orders-peers.shop.svc:2380
    - --strict-reconfig-check=true
    - --max-learners=2
    - --feature-gates=InitialCorruptCheck=true,CompactHashCheck=true
    - --cert-file=/etc/quorate/tls/tls.crt
    - --key-file=/etc/quorate/tls/tls.key
    - --trusted-ca-file=/etc/quorate/tls/ca.crt
    - --client-cert-auth=true
    - --peer-cert-file=/etc/quorate/tls/tls.crt
    - --peer-key-file=/etc/quorate/tls/tls.key
    - --peer-trusted-ca-file=/etc/quorate/tls/ca.crt
    - --peer-client-cert-auth=true
    - --peer-cert-allowed-hostname=orders-peers.shop.svc
    - --peer-skip-client-san-verification=true
    image: mirror.example/quorate:0.1.0
    imagePullPolicy: IfNotPresent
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
      requests:
        cpu: 100m
        memory: 128Mi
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
    - mountPath: /etc/quorate/tls
      name: tls
      readOnly: true
  enableServiceLinks: false
  hostname: orders-1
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
  topologySpreadConstraints:
  - labelSelector:
      matchLabels:
        quorate.dev/cluster: orders
    maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
  volumes:
  - name: data
    persistentVolumeClaim:
      claimName: data-orders-1
  - name: tls
    secret:
      defaultMode: 288
      secretName: orders-server
