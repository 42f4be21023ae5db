{{- /*
If the evicted replica finds no other node, this budget would block the drain of the last one for good. That replica
therefore reads the budget and reports that it is not ready (operator/src/runtime/drain.rs), and then AlwaysAllow applies.
*/}}
{{- if include "quorate-operator.hasBudget" . }}
{{- $name := include "quorate-operator.fullname" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate-operator.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "quorate-operator.selector" . | nindent 6 }}
{{- $rule := dict "apiGroups" (list "policy") "resources" (list "poddisruptionbudgets") "resourceNames" (list $name) "verbs" (list "get") }}
{{- include "quorate-operator.role" (dict "root" . "name" (print $name "-budget") "namespace" .Release.Namespace "rules" (list $rule)) }}
{{- end }}
