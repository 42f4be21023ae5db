{{/* The release name, followed by the chart name unless it contains that. */}}
{{- define "quorate-operator.fullname" -}}
{{- $name := .Values.nameOverride | default .Chart.Name -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 52 | trimSuffix "-" -}}
{{- else if contains $name .Release.Name -}}
{{- .Release.Name | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "quorate-operator.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "quorate-operator.labels" -}}
{{ include "quorate-operator.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{- end -}}

{{- define "quorate-operator.account" -}}
{{- .Values.serviceAccount.name | default (ternary (include "quorate-operator.fullname" .) "default" .Values.serviceAccount.create) -}}
{{- end -}}

{{/*
Not empty if the release has a ClusterRole to read nodes. Whoever installs it may then create cluster-scoped objects.
*/}}
{{- define "quorate-operator.hasClusterRights" -}}
{{- if and .Values.rbac.create .Values.rbac.clusterReads }}true{{ end -}}
{{- end -}}

{{/* The watched namespaces, separated by commas; empty means all. */}}
{{- define "quorate-operator.namespaces" -}}
{{- concat (splitList "," (.Values.watchNamespace | default "")) (.Values.watchNamespaces | default list) | compact | uniq | join "," -}}
{{- end -}}

{{/*
A repository of the values, for which `helm upgrade --reuse-values` may have kept the default of a chart before 0.3.
That name is not the project's, so it counts as no choice of the user. Takes (list $ REPOSITORY).
*/}}
{{- define "quorate-operator.ownRepository" -}}
{{- $repository := regexReplaceAll "^ghcr[.]io/(quorate/quorate(-operator)?)$" (last .) "unpublished.invalid/${1}" -}}
{{- include "quorate-operator.repository" (list (first .) $repository) -}}
{{- end -}}

{{- define "quorate-operator.image" -}}
{{ include "quorate-operator.ownRepository" (list . .Values.image.repository) }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{/* What to do if a node lacks the operator's image; empty if the user has named a registry. */}}
{{- define "quorate-operator.imageAdvice" -}}
{{- if hasPrefix "unpublished.invalid/" (include "quorate-operator.image" .) -}}
No registry is set, so the image is never pulled. Load the archives of `make images` into every node, or push them to your registry and set the values image.repository and memberImage.repository.
{{- end -}}
{{- end -}}

{{- define "quorate-operator.pullPolicy" -}}
{{ include "quorate-operator.imageAdvice" . | empty | ternary .Values.image.pullPolicy "Never" }}
{{- end -}}

{{/* The settings that the PodSecurity level `restricted` requires. The user is that of the image, or the one that OpenShift assigns. */}}
{{- define "quorate-operator.podSecurity" -}}
runAsNonRoot: true
seccompProfile:
  type: RuntimeDefault
{{- end -}}

{{- define "quorate-operator.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
runAsNonRoot: true
capabilities:
  drop: [ALL]
{{- end -}}
