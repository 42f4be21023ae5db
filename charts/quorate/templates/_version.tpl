{{/*
The version of the cluster. A digest or a tag that stays the same still selects the old program, so the cluster then
keeps its version: the API server would reject a new one. `lookup` finds nothing in `helm template`.
*/}}
{{- define "quorate.version" -}}
{{- $version := .Values.version | default .Chart.AppVersion -}}
{{- $pinned := (.Values.image).digest | default (.Values.image).tag | default $version -}}
{{- if and .Release.IsUpgrade (not .Values.version) (ne $pinned $version) -}}
{{- with (lookup "quorate.dev/v1alpha1" "QuorateCluster" .Release.Namespace (.Values.name | default .Release.Name)).spec -}}
{{- if eq $pinned ((.image).digest | default (.image).tag | default .version) -}}
{{- $version = .version -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $version -}}
{{- end -}}
