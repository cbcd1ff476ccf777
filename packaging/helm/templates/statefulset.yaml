{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.enabled -}}
{{- $readsNode := and .Values.rack.enabled (eq .Values.rack.from "node") -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "millstream.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "millstream.name" . }}-nodes
  replicas: {{ int .Values.replicas }}
  # A node is ready only with a majority of the controllers, so the pods start together. Updates still replace one
  # pod at a time, and wait until it is ready.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "millstream.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "millstream.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/config: {{ include "millstream.files" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "millstream.name" . }}
      automountServiceAccountToken: false
      # The variables of a service named millstream would begin with MILLSTREAM_, like those of the commands.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      {{- if or .Values.nodeAffinity (ne .Values.antiAffinity "none") }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity: {{ toJson . }}
        {{- end }}
        {{- $pods := dict "matchLabels" (include "millstream.selector" . | fromYaml) }}
        {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $pods }}
        {{- if eq .Values.antiAffinity "required" }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ toJson $term }}
        {{- else if eq .Values.antiAffinity "preferred" }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{ toJson $term }}
        {{- end }}
      {{- end }}
      {{- if .Values.rack.enabled }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ .Values.rack.label | quote }}
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              {{- include "millstream.selector" . | nindent 14 }}
      {{- end }}
      securityContext:
        {{- with .Values.podSecurityContext }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        seccompProfile:
          type: {{ .Values.seccomp.type }}
          {{- if eq .Values.seccomp.type "Localhost" }}
          localhostProfile: {{ .Values.seccomp.localhostProfile | quote }}
          {{- end }}
      {{- if $readsNode }}
      initContainers:
        - name: rack
          image: {{ .Values.rack.image | quote }}
          command: [sh, /etc/millstream/config/rack.sh]
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            - name: RACK_LABEL
              value: {{ .Values.rack.label | quote }}
          securityContext:
            {{- include "millstream.containerSecurity" . | nindent 12 }}
            seccompProfile: {type: RuntimeDefault}
          # The same as the broker's, so that the pod keeps its class of service.
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: config, mountPath: /etc/millstream/config, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      containers:
        - name: millstream
          image: {{ include "millstream.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [bash, /etc/millstream/config/start.sh]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_DOMAIN
              value: {{ include "millstream.podDomain" . }}
            - name: CONTROLLERS
              value: {{ int .Values.controllers | quote }}
            - name: CPU_REQUEST
              valueFrom:
                resourceFieldRef: {resource: requests.cpu, divisor: "1"}
            - name: KRB5RCACHEDIR
              value: /tmp
            {{- if .Values.external.enabled }}
            - name: EXTERNAL_HOST
              value: {{ .Values.external.host | quote }}
            {{- end }}
            {{- if .Values.rack.enabled }}
            - name: RACK_LABEL
              value: {{ .Values.rack.label | quote }}
            {{- if not $readsNode }}
            - name: RACK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['{{ .Values.rack.label }}']
            {{- end }}
            {{- end }}
            # With these variables, commands in `kubectl exec` need no options.
            - name: MILLSTREAM_BOOTSTRAP
              value: $(POD_NAME).$(POD_DOMAIN):9092
            {{- if .Values.tls.enabled }}
            - {name: MILLSTREAM_TLS_CA, value: /etc/millstream/tls/ca.crt}
            {{- end }}
            {{- if ne .Values.tls.clientAuth "none" }}
            - {name: MILLSTREAM_TLS_CERT, value: /etc/millstream/tls/tls.crt}
            - {name: MILLSTREAM_TLS_KEY, value: /etc/millstream/tls/tls.key}
            {{- end }}
            {{- if .Values.sasl.enabled }}
            - {name: MILLSTREAM_SASL_MECHANISM, value: PLAIN}
            - {name: MILLSTREAM_USER, value: {{ .Values.sasl.adminUser | quote }}}
            - {name: MILLSTREAM_PASSWORD_FILE, value: /etc/millstream/admin/password}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: clients, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: internal, containerPort: 9094}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9095}
            {{- end }}
            - {name: admin, containerPort: 9644}
            {{- if (.Values.schemaRegistry).enabled }}
            - {name: schemas, containerPort: 8081}
            {{- end }}
          startupProbe:
            httpGet: {path: /ready, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 6
            failureThreshold: {{ div (int .Values.startupSeconds) 2 }}
          # Updates and evictions wait for this probe. The other two must not ask for /in-sync: they end a pod
          # that fails them.
          readinessProbe:
            httpGet: {path: /in-sync, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 6
            failureThreshold: 1
          livenessProbe:
            httpGet: {path: /health, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 6
            failureThreshold: 5
          securityContext:
            {{- include "millstream.containerSecurity" . | nindent 12 }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/millstream}
            - {name: config, mountPath: /etc/millstream/config, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /etc/millstream/tls, readOnly: true}
            {{- end }}
            {{- if .Values.sasl.enabled }}
            - {name: admin, mountPath: /etc/millstream/admin, readOnly: true}
            {{- end }}
            {{- if .Values.metrics.tokenSecretName }}
            - {name: metrics, mountPath: /etc/millstream/metrics, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "millstream.name" . }}
        - name: tmp
          emptyDir: {}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret: {secretName: {{ include "millstream.tlsSecret" . | quote }}, defaultMode: 288}  # 0440
        {{- end }}
        {{- if .Values.sasl.enabled }}
        - name: admin
          secret: {secretName: {{ .Values.sasl.adminSecretName | quote }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.metrics.tokenSecretName }}
        - name: metrics
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- if $readsNode }}
        # Only the init container gets the service account's token.
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
