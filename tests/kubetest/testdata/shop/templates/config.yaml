{{- $endpoints := .Values.externalEtcd.endpoints }}
{{- if not .Values.externalEtcd.enabled }}
{{- $endpoints = list }}
{{- range until (int .Values.etcd.replicaCount) }}
{{- $endpoints = append $endpoints (printf "etcd-%d.etcd-headless:2379" .) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop
data:
  endpoints: {{ join "," $endpoints | quote }}
