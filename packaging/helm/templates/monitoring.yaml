{{- if .Values.metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "millstream.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "millstream.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: admin
      path: /metrics
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      scheme: {{ ternary "https" "http" .Values.tls.enabled }}
      {{- if .Values.tls.enabled }}
      tlsConfig:
        serverName: {{ include "millstream.bootstrapHost" . }}
        ca:
          secret: {name: {{ include "millstream.tlsSecret" . | quote }}, key: ca.crt}
      {{- end }}
      {{- with .Values.metrics.tokenSecretName }}
      authorization:
        credentials: {name: {{ quote . }}, key: token}
      {{- end }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ include "millstream.job" . | quote }}}
        # A pod keeps its name across restarts, but not its address.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.metrics.prometheusRule.enabled }}
{{- $job := printf "job=%q" (include "millstream.job" .) }}
{{- $file := .Files.Get "files/alerts.yaml" | replace "job=~\"millstream.*\"" $job | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "millstream.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
    {{- with .Values.metrics.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- range $file.groups }}
    - name: {{ .name }}
      rules:
        {{- range .rules }}
        {{- if not (has .alert $.Values.metrics.prometheusRule.disabled) }}
        {{- $_ := set .labels "namespace" $.Release.Namespace }}
        {{- list . | toYaml | nindent 8 }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- end }}
{{- if .Values.metrics.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "millstream.name" . }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
    {{- with .Values.metrics.dashboard.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  millstream.json: |
    {{- .Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
