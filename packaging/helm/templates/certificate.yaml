{{- if and .Values.tls.enabled .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "millstream.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
spec:
  secretName: {{ include "millstream.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ .Values.tls.commonName | quote }}
  dnsNames:
    - "*.{{ include "millstream.podDomain" . }}"
    - {{ include "millstream.bootstrapHost" . }}
    - {{ include "millstream.name" . }}.{{ .Release.Namespace }}.svc
    - {{ include "millstream.name" . }}.{{ .Release.Namespace }}
    - {{ include "millstream.name" . }}
    {{- if .Values.external.enabled }}
    {{- range until (int .Values.replicas) }}
    - {{ replace "{id}" (toString .) $.Values.external.host | quote }}
    {{- end }}
    {{- end }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always}
  # Nodes reload this file without a restart.
  additionalOutputFormats:
    - type: CombinedPEM
{{- end }}
