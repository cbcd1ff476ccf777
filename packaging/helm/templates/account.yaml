apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "millstream.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- if and .Values.rack.enabled (eq .Values.rack.from "node") }}
{{- $role := printf "%s:%s:rack" .Release.Namespace (include "millstream.name" .) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $role | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ include "millstream.name" . }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
