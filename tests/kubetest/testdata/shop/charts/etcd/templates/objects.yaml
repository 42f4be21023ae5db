apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd, labels: {{ include "etcd.labels" . }} }
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: etcd-headless
  selector: {matchLabels: {{ include "etcd.selector" . }} }
  template:
    metadata: {labels: {{ include "etcd.labels" . }} }
    spec:
      containers:
        - name: etcd
          image: etcd
          env:
            - {name: ETCD_AUTO_COMPACTION_MODE, value: {{ quote .Values.autoCompactionMode }} }
            - {name: ETCD_AUTO_COMPACTION_RETENTION, value: {{ quote .Values.autoCompactionRetention }} }
---
apiVersion: v1
kind: Service
metadata: {name: etcd-headless, labels: {{ include "etcd.labels" . }} }
spec:
  clusterIP: None
  selector: {{ include "etcd.selector" . }}
  ports: [{name: client, port: 2379, targetPort: client}, {name: peer, port: 2380, targetPort: peer}]
{{- if .Values.service.enabled }}
---
apiVersion: v1
kind: Service
metadata: {name: etcd, labels: {{ include "etcd.labels" . }} }
spec:
  selector: {{ include "etcd.selector" . }}
  ports: [{name: client, port: 2379, targetPort: client}, {name: peer, port: 2380, targetPort: peer}]
{{- end }}
---
apiVersion: v1
kind: Secret
metadata: {name: etcd, labels: {{ include "etcd.labels" . }} }
data:
  etcd-root-password: {{ b64enc .Values.auth.rbac.rootPassword | quote }}
---
{{- /* `helm template` finds no Secret, so each sync has another key. */}}
{{- $found := lookup "v1" "Secret" .Release.Namespace "etcd-jwt-token" }}
apiVersion: v1
kind: Secret
metadata: {name: etcd-jwt-token, labels: {{ include "etcd.labels" . }} }
data:
  jwt-token.pem: {{ if $found }}{{ index $found.data "jwt-token.pem" }}{{ else }}{{ genPrivateKey "rsa" | b64enc }}{{ end }}
{{- if and (ge (int .Values.generation) 11) .Values.preUpgradeJob.enabled }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: etcd-pre-upgrade
  annotations: {helm.sh/hook: pre-upgrade}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: remove-other-members, image: etcd}]
{{- end }}
