{{- if .Values.metrics.service.enabled }}
# `helm test`: checks the readiness of the operator through its Service. It uses the operator's image, so that
# no other image is pulled.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "quorate-operator.fullname" . }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: {{ .Values.nameOverride | default .Chart.Name }}-test
    app.kubernetes.io/instance: {{ .Release.Name }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {{- include "quorate-operator.podSecurity" . | nindent 4 }}
  {{- with include "quorate-operator.pullSecrets" . }}
  imagePullSecrets:
    {{- . | nindent 4 }}
  {{- end }}
  containers:
    - name: check
      image: {{ include "quorate-operator.image" . }}
      imagePullPolicy: {{ include "quorate-operator.pullPolicy" . }}
      args:
        - check
        - http://{{ include "quorate-operator.fullname" . }}-metrics.{{ .Release.Namespace }}.svc:{{ .Values.metrics.service.port }}/readyz
      securityContext:
        {{- include "quorate-operator.containerSecurity" . | nindent 8 }}
      resources:
        requests:
          cpu: 1m
          memory: 8Mi
{{- end }}
