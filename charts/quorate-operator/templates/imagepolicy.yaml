{{- /*
The policy checks the Pods that the operator creates, not the custom resources, so that it covers every field and
every kind from which an image can come.
*/}}
{{- with (.Values.imagePolicy).allowedRepositories }}
{{- $name := printf "%s-%s-images" $.Release.Namespace (include "quorate-operator.fullname" $) }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "quorate-operator.labels" $ | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
  matchConditions:
    - name: created-by-the-operator
      expression: request.userInfo.username == "system:serviceaccount:{{ $.Release.Namespace }}:{{ include "quorate-operator.account" $ }}"
  variables:
    - name: allowed
      expression: {{ toJson . | quote }}
    - name: images
      expression: >-
        (object.spec.containers + object.spec.?initContainers.orValue([])).map(one, one.image)
        + object.spec.?volumes.orValue([]).filter(one, has(one.image)).map(one, one.image.reference)
    # Only a tag or a digest may follow a repository. With a slash, the text after a colon would be a port.
    - name: rejected
      expression: >-
        variables.images.filter(image, !variables.allowed.exists(allowed, image.startsWith(allowed)
        && (allowed.endsWith("/") || image.substring(size(allowed)).matches("^([:@][^/]*)?$"))))
  validations:
    - expression: size(variables.rejected) == 0
      messageExpression: >-
        "the image " + string(variables.rejected[0]) + " is not allowed, expected one of {{ join ", " . }}"
        + " (imagePolicy.allowedRepositories of the operator's chart)"
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "quorate-operator.labels" $ | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
