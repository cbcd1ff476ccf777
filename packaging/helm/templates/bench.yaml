{{- /* After an upgrade with --reuse-values from an earlier chart, the values have no `bench`. */}}
{{- if (.Values.bench).enabled }}
{{- $bench := .Values.bench }}
{{- if semverCompare "<1.29.0-0" .Capabilities.KubeVersion.Version }}
  {{- fail "bench.enabled needs Kubernetes 1.29 or later, where a failed part does not end the others" }}
{{- end }}
{{- if and (or $bench.user $bench.passwordSecretName) (not (and $bench.user $bench.passwordSecretName .Values.sasl.enabled)) }}
  {{- fail "bench.user and bench.passwordSecretName need each other, and sasl.enabled" }}
{{- end }}
{{- /* A Job cannot be changed, so each revision has its own. Its name and an index must fit into a host name. */}}
{{- $name := printf "%s-bench-%d" (include "millstream.name" . | trunc 45 | trimSuffix "-") .Release.Revision }}
{{- /* The brokers' services and disruption budget must not select these pods. */}}
{{- $labels := dict "app.kubernetes.io/name" "millstream-bench" "app.kubernetes.io/instance" .Release.Name }}
{{- $brokers := include "millstream.selector" . | fromYaml }}
{{- $start := default (add (now | unixEpoch) $bench.startDelaySeconds) $bench.startAt }}
{{- $hasCertificate := or (eq .Values.tls.clientAuth "required") (and (eq .Values.tls.clientAuth "requested") (not .Values.sasl.enabled)) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  completionMode: Indexed
  completions: {{ int $bench.parts }}
  parallelism: {{ int $bench.parts }}
  # A repeated part would miss the start. Unlike backoffLimit, this lets the other parts finish.
  backoffLimitPerIndex: 0
  template:
    metadata:
      labels: {{ merge (dict) $labels $bench.podLabels | toJson }}
      annotations: {{ toJson $bench.podAnnotations }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      # After SIGTERM a part ends its events and deletes its topics.
      terminationGracePeriodSeconds: 180
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson $bench.nodeSelector }}
      tolerations: {{ toJson $bench.tolerations }}
      {{- if $bench.affinity }}
      affinity: {{ toJson $bench.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ toJson $brokers }}}}
            - weight: 20
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ toJson $labels }}}}
      {{- end }}
      securityContext:
        {{- with .Values.podSecurityContext }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        # The chart's own profile may be only on the brokers' machines.
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: bench
          image: {{ include "millstream.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # With two streams, the log could have a message in the middle of the result's long line.
          command:
            - bash
            - -c
            - let part=JOB_COMPLETION_INDEX+1; exec millstream bench --part "$part/{{ int $bench.parts }}" "$@" 2>&1
            - bench
            - --json
            - {{ printf "--start-at=%v" $start | quote }}
            {{- if $bench.scenarioText }}
            - --scenario=/etc/millstream/bench/scenario.yaml
            {{- else if $bench.scenario }}
            - {{ printf "--scenario=%s" $bench.scenario | quote }}
            {{- end }}
            {{- range $bench.args }}
            - {{ ternary (toString .) (toJson .) (kindIs "string" .) | quote }}
            {{- end }}
          env:
            - {name: MILLSTREAM_BOOTSTRAP, value: "{{ include "millstream.bootstrapHost" . }}:9092"}
            {{- if .Values.tls.enabled }}
            - {name: MILLSTREAM_TLS_CA, value: /etc/millstream/tls/ca.crt}
            {{- end }}
            {{- if $hasCertificate }}
            - {name: MILLSTREAM_TLS_CERT, value: /etc/millstream/tls/tls.crt}
            - {name: MILLSTREAM_TLS_KEY, value: /etc/millstream/tls/tls.key}
            {{- end }}
            {{- if .Values.sasl.enabled }}
            {{- if not $bench.user }}
            - {name: MILLSTREAM_SASL_MECHANISM, value: PLAIN}
            {{- end }}
            - {name: MILLSTREAM_USER, value: {{ default .Values.sasl.adminUser $bench.user | quote }}}
            - {name: MILLSTREAM_PASSWORD_FILE, value: /etc/millstream/login/password}
            {{- end }}
          securityContext:
            {{- include "millstream.containerSecurity" . | nindent 12 }}
          resources: {{ toJson $bench.resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if $bench.scenarioText }}
            - {name: scenario, mountPath: /etc/millstream/bench, readOnly: true}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /etc/millstream/tls, readOnly: true}
            {{- end }}
            {{- if .Values.sasl.enabled }}
            - {name: login, mountPath: /etc/millstream/login, readOnly: true}
            {{- end }}
            {{- with $bench.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- if $bench.scenarioText }}
        - name: scenario
          configMap: {name: {{ $name }}}
        {{- end }}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ default (include "millstream.tlsSecret" .) $bench.tlsSecretName | quote }}
            defaultMode: 288  # 0440
            {{- if not $hasCertificate }}
            items: [{key: ca.crt, path: ca.crt}]
            {{- end }}
        {{- end }}
        {{- if .Values.sasl.enabled }}
        - name: login
          secret: {secretName: {{ default .Values.sasl.adminSecretName $bench.passwordSecretName | quote }}, defaultMode: 288}
        {{- end }}
        {{- with $bench.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- if $bench.scenarioText }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
data:
  scenario.yaml: {{ toJson $bench.scenarioText }}
{{- end }}
{{- if and .Values.networkPolicy.enabled .Values.networkPolicy.clients }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  podSelector: {matchLabels: {{ toJson $brokers }}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9092}]
      from: [{podSelector: {matchLabels: {{ toJson $labels }}}}]
{{- end }}
{{- end }}
