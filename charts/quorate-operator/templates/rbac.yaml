{{- /* A Role in .namespace, or a ClusterRole without one, and its binding. */}}
{{- define "quorate-operator.role" }}
{{- $kind := ternary "ClusterRole" "Role" (empty .namespace) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ .name }}
  {{- with .namespace }}
  namespace: {{ . | quote }}
  {{- end }}
  labels:
    {{- include "quorate-operator.labels" .root | nindent 4 }}
rules:
  {{- toYaml .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ .name }}
  {{- with .namespace }}
  namespace: {{ . | quote }}
  {{- end }}
  labels:
    {{- include "quorate-operator.labels" .root | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ .name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "quorate-operator.account" .root }}
    namespace: {{ .root.Release.Namespace }}
{{- end }}

{{- /* The rules are generated from a table in the code; see files/rbac.yaml. */}}
{{- if .Values.rbac.create }}
{{- $rules := .Files.Get "files/rbac.yaml" | fromYaml }}
{{- $name := include "quorate-operator.fullname" . }}
{{- /* Two releases of one name, in two namespaces, must not share a ClusterRole. */}}
{{- $wide := printf "%s-%s" .Release.Namespace $name }}
{{- range include "quorate-operator.namespaces" . | splitList "," | compact }}
{{- include "quorate-operator.role" (dict "root" $ "name" $name "namespace" . "rules" $rules.watched) }}
{{- include "quorate-operator.role" (dict "root" $ "name" (print $name "-own") "namespace" . "rules" $rules.own) }}
{{- else }}
{{- include "quorate-operator.role" (dict "root" $ "name" $wide "rules" $rules.watched) }}
{{- include "quorate-operator.role" (dict "root" $ "name" (print $name "-own") "namespace" .Release.Namespace "rules" $rules.own) }}
{{- end }}
{{- if .Values.rbac.clusterReads }}
{{- include "quorate-operator.role" (dict "root" $ "name" (print $wide "-reads") "rules" $rules.cluster) }}
{{- end }}
{{- end }}
