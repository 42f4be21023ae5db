apiVersion: quorate.dev/v1alpha1
kind: QuorateCluster
metadata:
  name: {{ .Values.name | default .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  {{- with .Values.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  version: {{ include "quorate.version" . | quote }}
  {{- $image := omit (.Values.image | default dict) "pullSecrets" }}
  {{- if (.Values.global).imageRegistry }}
  {{- $_ := set $image "repository" (include "quorate.repository" (list . ($image.repository | default "quorate/quorate"))) }}
  {{- end }}
  {{- with include "quorate.pullSecrets" . }}
  {{- $_ := set $image "pullSecrets" (fromYamlArray .) }}
  {{- end }}
  {{- with $image }}
  image:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- omit .Values "name" "labels" "annotations" "version" "global" "enabled" "image" "imagePullSecrets" "backup" | toYaml | nindent 2 }}
