# Gives each pod its host name. Nodes have to find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millstream.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "millstream.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 9092, targetPort: clients}
    - {name: controller, port: 9093, targetPort: controller}
    - {name: internal, port: 9094, targetPort: internal}
    - {name: admin, port: 9644, targetPort: admin}
    {{- if (.Values.schemaRegistry).enabled }}
    - {name: schemas, port: 8081, targetPort: schemas}
    {{- end }}
---
# The clients' bootstrap address. Without a controller no pod is ready, although the leaders still serve.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millstream.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "millstream.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 9092, targetPort: clients}
    {{- if (.Values.schemaRegistry).enabled }}
    - {name: schemas, port: 8081, targetPort: schemas}
    {{- end }}
{{- if .Values.external.enabled }}
{{- range $id := until (int .Values.replicas) }}
{{- with $ }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millstream.name" . }}-{{ $id }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
  {{- with .Values.external.annotations }}
  annotations:
    {{- range $name, $value := . }}
    {{ $name }}: {{ replace "{id}" (toString $id) $value | quote }}
    {{- end }}
  {{- end }}
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  {{- with .Values.external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "millstream.selector" . | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "millstream.name" . }}-{{ $id }}
  ports:
    - {name: external, port: 9095, targetPort: external}
{{- end }}
{{- end }}
{{- end }}
