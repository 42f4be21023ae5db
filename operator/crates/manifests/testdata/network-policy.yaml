apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: orders
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/cluster: orders
  name: orders
  namespace: shop
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: QuorateCluster
    name: orders
    uid: 11111111-1111-1111-1111-111111111111
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          quorate.dev/cluster: orders
    ports:
    - port: 2380
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          quorate.dev/cluster: orders
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: quorate-system
      podSelector:
        matchLabels:
          app: operator
    - podSelector: {}
    - podSelector:
        matchLabels:
          quorate.dev/backup-of: orders
    ports:
    - port: 2379
      protocol: TCP
    - port: 2381
      protocol: TCP
  - from:
    - namespaceSelector: {}
    ports:
    - port: 2381
      protocol: TCP
  podSelector:
    matchLabels:
      quorate.dev/cluster: orders
  policyTypes:
  - Ingress
