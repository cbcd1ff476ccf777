{{/* At most 52 characters, since Kubernetes appends a hash to a StatefulSet's name in a label. */}}
{{- define "millstream.name" -}}
{{- $name := ternary .Release.Name (printf "%s-millstream" .Release.Name) (contains "millstream" .Release.Name) -}}
{{- default $name .Values.fullnameOverride | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* The domain of the pods' host names. */}}
{{- define "millstream.podDomain" -}}
{{ include "millstream.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "millstream.bootstrapHost" -}}
{{ include "millstream.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "millstream.tlsSecret" -}}
{{ default (printf "%s-tls" (include "millstream.name" .)) .Values.tls.secretName }}
{{- end -}}

{{/* The label "job" of this cluster's metrics. */}}
{{- define "millstream.job" -}}
millstream/{{ .Release.Namespace }}/{{ include "millstream.name" . }}
{{- end -}}

{{- define "millstream.image" -}}
{{ .Values.image.repository }}:{{ default .Chart.AppVersion .Values.image.tag }}
{{- end -}}

{{- define "millstream.selector" -}}
app.kubernetes.io/name: millstream
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "millstream.labels" -}}
{{ include "millstream.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "millstream.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end -}}
