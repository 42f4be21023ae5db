{{- $values := .Values.metrics.prometheusRule | default dict }}
{{- if $values.enabled }}
{{- /* The ServiceMonitors add these labels. */}}
{{- $operator := printf "quorate_dev_operator=\"%s/%s\"" .Release.Namespace .Release.Name }}
{{- $members := "quorate_dev_cluster!=\"\"" }}
{{- with include "quorate-operator.namespaces" . }}
{{- $members = printf "%s, namespace=~%q" $members (replace "," "|" .) }}
{{- end }}
{{- $file := .Files.Get "files/alerts.yaml" | replace "MEMBERS" $members | replace "OPERATOR" $operator | fromYaml }}
{{- $unknown := $values.disabled }}
{{- range $group := $file.groups }}
{{- $rules := list }}
{{- range .rules }}
{{- $unknown = without $unknown .alert }}
{{- if not (has .alert $values.disabled) }}
{{- $rules = append $rules (set . "labels" (merge dict $values.alertLabels .labels)) }}
{{- end }}
{{- end }}
{{- $_ := set $group "rules" $rules }}
{{- end }}
{{- with $unknown }}
{{- fail (printf "metrics.prometheusRule.disabled has %v, expected names of alerts in files/alerts.yaml" .) }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "quorate-operator.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate-operator.labels" . | nindent 4 }}
    {{- with $values.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- toYaml $file | nindent 2 }}
{{- end }}
