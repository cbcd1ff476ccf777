{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "millstream.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "millstream.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "millstream.selector" . | nindent 14 }}
    - ports: [{port: 9092}{{ if (.Values.schemaRegistry).enabled }}, {port: 8081}{{ end }}]
      {{- with .Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- end }}
    - ports: [{port: 9644}]
      {{- with .Values.networkPolicy.admin }}
      from: {{ toJson . }}
      {{- end }}
    {{- if .Values.external.enabled }}
    - ports: [{port: 9095}]
    {{- end }}
{{- end }}
