{{- /*
The operator's finalizer keeps a protected cluster, but not its dependents: the garbage collector deletes the Pods and
members of an owner that is deleted in the foreground before the owner is gone. So the deletion itself is rejected.
During a migration, those members are voters of the user's etcd, which the operator must remove before their Pods end.
It needs the record in the cluster's status for that, which is lost in a deletion that orphans.
*/}}
{{- if .Values.deletionPolicy.enabled }}
{{- $name := printf "%s-%s-deletion" .Release.Namespace (include "quorate-operator.fullname" .) }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "quorate-operator.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    {{- with include "quorate-operator.namespaces" $ }}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values: {{ splitList "," . | toJson }}
    {{- end }}
    resourceRules:
      - apiGroups: [quorate.dev]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [quorateclusters]
  validations:
    - expression: "!has(oldObject.spec.deletionProtection) || !oldObject.spec.deletionProtection"
      messageExpression: >-
        "QuorateCluster " + oldObject.metadata.namespace + "/" + oldObject.metadata.name
        + " is protected against deletion: set spec.deletionProtection to false first"
      message: "the QuorateCluster is protected against deletion: set spec.deletionProtection to false first"
      reason: Forbidden
    - expression: >-
        !(has(request.options.propagationPolicy) && request.options.propagationPolicy in ["Foreground", "Orphan"]
        || has(request.options.orphanDependents) && request.options.orphanDependents)
        || !has(oldObject.spec.migration)
        || !(oldObject.?status.?migration.?record.?stage.orValue("") in ["Reversible", "Irreversible"]
        || has(oldObject.spec.migration.from) && oldObject.?status.?clusterID.hasValue()
        && !oldObject.?status.?migration.?record.hasValue())
      message: >-
        members of this QuorateCluster share a cluster with members of etcd; a deletion in the foreground would stop
        them before they have left it, and one that orphans would lose the record of the migration:
        delete it with --cascade=background
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "quorate-operator.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
