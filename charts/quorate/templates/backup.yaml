{{- /*
`helm upgrade --reuse-values` lacks the keys that are newer than the installed chart, so the defaults of values.yaml
are here again.
*/}}
{{- if (.Values.backup).enabled }}
{{- $name := .Values.name | default .Release.Name }}
{{- $claim := .Values.backup.claim | default dict }}
{{- $spec := omit .Values.backup "enabled" "claim" | deepCopy }}
{{- $_ := set $spec "clusterName" $name }}
{{- $_ := set $spec "schedule" ($spec.schedule | default "0 3 * * *") }}
{{- $store := $spec.store | default dict }}
{{- $pod := $spec.podTemplate | default dict }}
{{- if $claim.create }}
{{- if or $store.s3 $store.azure $store.gcs }}
{{- fail "backup.claim.create is true and backup.store names a bucket or a container, expected only one of them" }}
{{- end }}
{{- $claimName := ($store.volume).claimName | default (print $name "-backups") }}
{{- $_ := set $store "volume" (dict "claimName" $claimName) }}
{{- $accessMode := $claim.accessMode | default "ReadWriteOnce" }}
{{- if and (eq $accessMode "ReadWriteOnce") (not $pod.affinity) }}
{{- /* Only one node can mount the volume, and the archiver never releases it. So the Pods follow the first of them. */}}
{{- $label := dict "backup.quorate.dev/volume-of" $name }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $label) }}
{{- $_ := set $pod "labels" (merge dict $label ($pod.labels | default dict)) }}
{{- $_ := set $pod "affinity" (dict "podAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term))) }}
{{- end }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claimName | quote }}
  namespace: {{ .Release.Namespace }}
  {{- with .Values.labels }}
  labels:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  # The backups must outlive the cluster.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes: [{{ $accessMode }}]
  {{- with $claim.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ $claim.size | default "20Gi" | toJson }}
{{- else if not (or $store.s3 $store.azure $store.gcs $store.volume) }}
{{- fail "backup.enabled is true without a store; set backup.store.s3, azure, gcs or volume, or backup.claim.create=true" }}
{{- end }}
{{- /* What a platform demands of the members' Pods, it usually demands of these too. */}}
{{- range $field, $value := pick (.Values.podTemplate | default dict) "schedulerName" "runtimeClassName" "dnsConfig" }}
{{- if not (hasKey $pod $field) }}
{{- $_ := set $pod $field $value }}
{{- end }}
{{- end }}
{{- $_ := set $spec "store" $store }}
{{- with $pod }}
{{- $_ := set $spec "podTemplate" . }}
{{- end }}
---
apiVersion: quorate.dev/v1alpha1
kind: QuorateBackupSchedule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  {{- toYaml $spec | nindent 2 }}
{{- end }}
