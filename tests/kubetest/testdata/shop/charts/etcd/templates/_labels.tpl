{{- define "etcd.selector" -}}
{{- $labels := dict "app.kubernetes.io/name" "etcd" "app.kubernetes.io/instance" .Release.Name }}
{{- if ge (int .Values.generation) 9 }}
{{- $_ := set $labels "app.kubernetes.io/component" "etcd" }}
{{- end }}
{{- toJson $labels }}
{{- end }}

{{- define "etcd.labels" -}}
{{- merge (include "etcd.selector" . | fromJson) (dict "app.kubernetes.io/managed-by" .Release.Service) | toJson }}
{{- end }}
