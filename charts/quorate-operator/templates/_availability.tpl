{{/*
The settings that keep a replica of the operator running. `dig` has the defaults of values.yaml again, because
`helm upgrade --reuse-values` lacks the keys that are newer than the installed chart.
*/}}

{{/* Not empty if the release has a PodDisruptionBudget. With one replica, a budget could only block drains. */}}
{{- define "quorate-operator.hasBudget" -}}
{{- if and (dig "enabled" true (.Values.podDisruptionBudget | default dict)) (gt (int .Values.replicas) 1) -}}
{{- include "quorate-operator.hasClusterRights" . -}}
{{- end -}}
{{- end -}}

{{/* The name of the PriorityClass that the release creates, or nothing. Each release has its own. */}}
{{- define "quorate-operator.ownPriorityClass" -}}
{{- $isWanted := and (dig "create" true (.Values.priorityClass | default dict)) (not .Values.priorityClassName) -}}
{{- if and $isWanted (include "quorate-operator.hasClusterRights" .) -}}
{{- /* Kubernetes reserves the prefix system-, with which a namespace may begin. */ -}}
quorate-operator.{{ .Release.Namespace }}.{{ include "quorate-operator.fullname" . }}
{{- end -}}
{{- end -}}

{{/* By default, Kubernetes replaces the Pod of a lost node only after five minutes. */}}
{{- define "quorate-operator.tolerations" -}}
{{- $all := .Values.tolerations | default list -}}
{{- range $taint := list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" -}}
{{- $isCovered := false -}}
{{- range $.Values.tolerations -}}
{{- if and (eq (.key | default $taint) $taint) (eq (.effect | default "NoExecute") "NoExecute") -}}
{{- $isCovered = true -}}
{{- end -}}
{{- end -}}
{{- if not $isCovered -}}
{{- $all = append $all (dict "key" $taint "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 20) -}}
{{- end -}}
{{- end -}}
{{- toYaml $all -}}
{{- end -}}

{{/*
The spread is a preference, so that all replicas also start on a single node. It is no topology spread constraint,
because one for zones disables that for nodes where nodes have no zone. Only Pods of the same revision count: during
an upgrade, the old ones would otherwise push the new ones together.
*/}}
{{- define "quorate-operator.affinity" -}}
{{- $affinity := .Values.affinity | default dict -}}
{{- if not (hasKey $affinity "podAntiAffinity") -}}
{{- $affinity = merge (include "quorate-operator.spread" . | fromYaml) $affinity -}}
{{- end -}}
{{- toYaml $affinity -}}
{{- end -}}

{{- define "quorate-operator.spread" -}}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    {{- range $topology, $weight := dict "kubernetes.io/hostname" 100 "topology.kubernetes.io/zone" 50 }}
    - weight: {{ $weight }}
      podAffinityTerm:
        topologyKey: {{ $topology }}
        labelSelector:
          matchLabels:
            {{- include "quorate-operator.selector" $ | nindent 12 }}
        matchLabelKeys: [pod-template-hash]
    {{- end }}
{{- end -}}
