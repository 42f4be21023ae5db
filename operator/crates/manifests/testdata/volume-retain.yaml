apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    quorate.dev/cluster-uid: 11111111-1111-1111-1111-111111111111
    quorate.dev/namespace: shop
    quorate.dev/size: '1073741824'
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/cluster: orders
    quorate.dev/member: orders-0
  name: data-orders-0
  namespace: shop
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 1Gi
  volumeMode: Filesystem
