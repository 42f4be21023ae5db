{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "quorate-operator.fullname" $ }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "quorate-operator.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "quorate-operator.selector" $ | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .interval }}
      # Its metrics have their own labels for the namespace and the cluster.
      honorLabels: true
      # The alerts of a release select its operator by this label.
      relabelings:
        - action: replace
          targetLabel: quorate_dev_operator
          replacement: {{ $.Release.Namespace }}/{{ $.Release.Name }}
{{- if .members }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "quorate-operator.fullname" $ }}-members
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "quorate-operator.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    {{- with include "quorate-operator.namespaces" $ }}
    matchNames: {{ splitList "," . | toJson }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/managed-by: quorate-operator
    matchExpressions:
      - key: quorate.dev/cluster
        operator: Exists
  # The name of the cluster becomes a label of its metrics.
  targetLabels: [quorate.dev/cluster]
  endpoints:
    - port: metrics
      interval: {{ .interval }}
{{- end }}
{{- end }}
{{- end }}
