apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "quorate-operator.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate-operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels:
      {{- include "quorate-operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- include "quorate-operator.labels" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: operator
        {{- with include "quorate-operator.imageAdvice" . }}
        quorate.dev/if-the-image-is-missing: {{ quote . }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "quorate-operator.account" . }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        {{- include "quorate-operator.podSecurity" . | nindent 8 }}
      {{- with include "quorate-operator.pullSecrets" . }}
      imagePullSecrets:
        {{- . | nindent 8 }}
      {{- end }}
      containers:
        - name: operator
          image: {{ include "quorate-operator.image" . }}
          imagePullPolicy: {{ include "quorate-operator.pullPolicy" . }}
          args:
            {{- with include "quorate-operator.namespaces" $ }}
            - --namespace={{ . }}
            {{- end }}
            - --image-repository={{ include "quorate-operator.ownRepository" (list . .Values.memberImage.repository) }}
            - --metrics-bind-address=0.0.0.0:8080
            - --leader-elect=true
            {{- if not (include "quorate-operator.namespaces" $) }}
            {{- /* Each watched namespace has its own lease, and all releases that watch it agree on its name. */}}
            - --leader-elect-namespace={{ .Release.Namespace }}
            - --leader-elect-name={{ include "quorate-operator.fullname" . }}
            {{- end }}
            {{- range (.Values.migration).allowedHosts }}
            - {{ printf "--migration-host=%s" . | quote }}
            {{- end }}
            {{- with (.Values.migration).clusterDomain }}
            - --cluster-domain={{ . }}
            {{- end }}
            - --log-format={{ .Values.log.format }}
            {{- range .Values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          env:
            - name: QUORATE_LOG
              value: {{ .Values.log.level }}
            - name: QUORATE_OWN_POD_LABELS
              value: {{ include "quorate-operator.selector" . | replace ": " "=" | replace "\n" "," | quote }}
            {{- if include "quorate-operator.hasBudget" . }}
            - name: QUORATE_OWN_BUDGET
              value: {{ include "quorate-operator.fullname" . }}
            - name: QUORATE_OWN_NODE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            {{- end }}
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          ports:
            - name: metrics
              containerPort: 8080
              protocol: TCP
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
          securityContext:
            {{- include "quorate-operator.containerSecurity" . | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations:
        {{- include "quorate-operator.tolerations" . | nindent 8 }}
      affinity:
        {{- include "quorate-operator.affinity" . | nindent 8 }}
      {{- with .Values.priorityClassName | default (include "quorate-operator.ownPriorityClass" .) }}
      priorityClassName: {{ . }}
      {{- end }}
