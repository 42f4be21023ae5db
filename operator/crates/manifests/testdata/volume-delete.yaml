apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    quorate.dev/class: fast
    quorate.dev/cluster-uid: 11111111-1111-1111-1111-111111111111
    quorate.dev/namespace: shop
    quorate.dev/size: '21474836480'
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/cluster: orders
    quorate.dev/member: orders-7
  name: data-orders-7
  namespace: shop
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 20Gi
  storageClassName: fast
  volumeMode: Filesystem
