{{- /*
Not system-cluster-critical, which some providers admit only in namespaces with a quota for it. The class preempts
nothing, because the scheduler could choose a voter as its victim, even against that cluster's disruption budget.
*/}}
{{- with include "quorate-operator.ownPriorityClass" . }}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: {{ . }}
  labels:
    {{- include "quorate-operator.labels" $ | nindent 4 }}
value: 1000000
preemptionPolicy: Never
description: The operator of Quorate, which creates the Pods of members again.
{{- end }}
