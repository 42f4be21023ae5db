{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "quorate-operator.account" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate-operator.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
# Only the operator's Pod needs the token, and it requests it explicitly.
automountServiceAccountToken: false
{{- end }}
