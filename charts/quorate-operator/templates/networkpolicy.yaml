{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorate-operator.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate-operator.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "quorate-operator.selector" . | nindent 6 }}
  # Egress is not restricted, because the addresses of the API server and of DNS differ between platforms.
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: metrics
          protocol: TCP
{{- end }}
