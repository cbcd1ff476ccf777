{{- if .Values.seccomp.installer.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "millstream.name" . }}-seccomp
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
data:
  seccomp.json: |
    {{- .Files.Get "files/seccomp.json" | trim | nindent 4 }}
---
# The kubelet retries a broker's container until this DaemonSet has copied the profile to its machine.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "millstream.name" . }}-seccomp
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: millstream-seccomp
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: millstream-seccomp
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
      annotations:
        checksum/profile: {{ .Files.Get "files/seccomp.json" | sha256sum | quote }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- with .Values.nodeAffinity }}
      affinity:
        nodeAffinity: {{ toJson . }}
      {{- end }}
      securityContext:
        runAsUser: 0
        runAsGroup: 0
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: install
          image: {{ include "millstream.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - sh
            - -ec
            - install -D -m 644 /profile/seccomp.json "$1.new"; mv "$1.new" "$1"; exec sleep infinity
            - install
            - {{ printf "/host/%s" .Values.seccomp.localhostProfile | quote }}
          securityContext:
            {{- include "millstream.containerSecurity" . | nindent 12 }}
          resources:
            requests: {cpu: 1m, memory: 8Mi}
            limits: {memory: 32Mi}
          volumeMounts:
            - {name: profile, mountPath: /profile, readOnly: true}
            - {name: host, mountPath: /host}
      volumes:
        - name: profile
          configMap:
            name: {{ include "millstream.name" . }}-seccomp
        - name: host
          hostPath:
            path: {{ .Values.seccomp.installer.directory | quote }}
            type: DirectoryOrCreate
{{- end }}
