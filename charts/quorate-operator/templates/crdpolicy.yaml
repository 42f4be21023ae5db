{{- /*
The API server deletes the objects of a deleted CRD without admission, so the policy for protected clusters is not asked,
and that deletion cannot be cancelled. A policy cannot list the clusters of all namespaces, so this one rejects every
deletion of the CRDs. It stays with them after an uninstall, when their deletion is most likely.
*/}}
{{- if .Values.deletionPolicy.enabled }}
{{- $name := printf "%s-%s-crds" .Release.Namespace (include "quorate-operator.fullname" .) }}
{{- range $kind := list "ValidatingAdmissionPolicy" "ValidatingAdmissionPolicyBinding" }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  labels:
    {{- include "quorate-operator.labels" $ | nindent 4 }}
    quorate.dev/protects: crds
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  {{- if eq $kind "ValidatingAdmissionPolicy" }}
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [apiextensions.k8s.io]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [customresourcedefinitions]
  validations:
    - expression: "!oldObject.metadata.name.endsWith('.quorate.dev')"
      message: >-
        deleting this CRD would delete all its objects in all namespaces, also clusters with spec.deletionProtection;
        an upgrade or a reinstallation does not need that. To remove Quorate, delete its clusters and backups, and run
        `kubectl delete validatingadmissionpolicy,validatingadmissionpolicybinding --selector=quorate.dev/protects=crds`
      reason: Forbidden
  {{- else }}
  policyName: {{ $name }}
  validationActions: [Deny]
  {{- end }}
{{- end }}
{{- end }}
