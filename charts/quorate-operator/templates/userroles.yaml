{{- /*
The operator does nothing for these objects that the role edit may not do itself in that namespace, with one exception:
a migration changes the members of an etcd at migration.allowedHosts. Editors then get no permission to write.

No role may write a status, which records what the operator has proved. Only the operator creates members.
*/}}
{{- if and (dig "aggregate" true .Values.rbac) (include "quorate-operator.hasClusterRights" .) }}
{{- $name := printf "%s-%s" .Release.Namespace (include "quorate-operator.fullname" .) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-view
  labels:
    {{- include "quorate-operator.labels" . | nindent 4 }}
    # Kubernetes aggregates view to edit, and edit to admin.
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [quorate.dev]
    resources: [quorateclusters, quoratemembers, quoratebackups, quoratebackupschedules]
    verbs: [get, list, watch]
  - apiGroups: [quorate.dev]
    resources:
      - quorateclusters/scale
      - quorateclusters/status
      - quoratemembers/status
      - quoratebackups/status
      - quoratebackupschedules/status
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-edit
  labels:
    {{- include "quorate-operator.labels" . | nindent 4 }}
    {{- if not (.Values.migration).allowedHosts }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    {{- end }}
rules:
  - apiGroups: [quorate.dev]
    resources: [quorateclusters, quoratebackups, quoratebackupschedules]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [quorate.dev]
    resources: [quorateclusters/scale]
    verbs: [update, patch]
  # Annotations steer a member, and its deletion replaces it.
  - apiGroups: [quorate.dev]
    resources: [quoratemembers]
    verbs: [patch, delete]
{{- end }}
