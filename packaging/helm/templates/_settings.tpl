{{/* Rejects values that the schema allows one by one, but that do not work together. */}}
{{- define "millstream.validate" -}}
{{- with .Values -}}
{{- if gt (int .controllers) (int .replicas) -}}
  {{- fail "controllers must not exceed replicas; for a single node set both to 1" -}}
{{- end -}}
{{- if and (not .tls.enabled) (or .sasl.enabled (ne .tls.clientAuth "none")) -}}
  {{- fail "sasl.enabled and tls.clientAuth need tls.enabled, which also authenticates the nodes" -}}
{{- end -}}
{{- if and .sasl.enabled (not .sasl.adminSecretName) -}}
  {{- fail "sasl.enabled needs sasl.adminSecretName, a Secret with the key \"password\"" -}}
{{- end -}}
{{- if and .acls.enabled (not .sasl.enabled) (ne .tls.clientAuth "required") -}}
  {{- fail "acls.enabled needs sasl.enabled or tls.clientAuth=required" -}}
{{- end -}}
{{- if and .sasl.enabled .metrics.serviceMonitor.enabled (not .metrics.tokenSecretName) -}}
  {{- fail "with sasl.enabled, metrics.serviceMonitor needs metrics.tokenSecretName to log in" -}}
{{- end -}}
{{- $isOpen := eq (lower (toString (get .config "admin.login.enable"))) "false" -}}
{{- if and .acls.enabled .metrics.serviceMonitor.enabled (not .metrics.tokenSecretName) (not $isOpen) -}}
  {{- fail "with acls.enabled, metrics.serviceMonitor needs metrics.tokenSecretName to log in" -}}
{{- end -}}
{{- if and (eq .tls.clientAuth "required") .metrics.serviceMonitor.enabled (not .metrics.tokenSecretName) (not $isOpen) -}}
  {{- fail "with tls.clientAuth=required, metrics.serviceMonitor needs metrics.tokenSecretName to log in" -}}
{{- end -}}
{{- if and (.schemaRegistry).enabled (eq .tls.clientAuth "required") (not .sasl.enabled) (not .acls.enabled) -}}
  {{- fail "with tls.clientAuth=required, schemaRegistry needs acls.enabled or sasl.enabled to require a login" -}}
{{- end -}}
{{- if and .metrics.prometheusRule.enabled (not .metrics.serviceMonitor.enabled) -}}
  {{- fail "metrics.prometheusRule needs metrics.serviceMonitor, which sets the job that the alerts select" -}}
{{- end -}}
{{- if and .external.enabled (not (contains "{id}" .external.host)) -}}
  {{- fail "external.host needs {id}, as in kafka-{id}.example.com" -}}
{{- end -}}
{{- if and .seccomp.installer.enabled (ne .seccomp.type "Localhost") -}}
  {{- fail "seccomp.installer needs seccomp.type=Localhost" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The settings that all nodes share. files/start.sh adds the others. */}}
{{- define "millstream.properties" -}}
{{- $values := .Values -}}
{{- $providers := "org.apache.kafka.common.config.provider" -}}
{{- $modules := "org.apache.kafka.common.security" -}}

{{- $controllers := list -}}
{{- range until (int $values.controllers) -}}
  {{- $host := printf "%s-%d.%s" (include "millstream.name" $) . (include "millstream.podDomain" $) -}}
  {{- $controllers = append $controllers (printf "%s:9093" $host) -}}
{{- end -}}
{{- $nodes := ternary "SSL" "PLAINTEXT" $values.tls.enabled -}}
{{- $clients := ternary "SASL_SSL" $nodes $values.sasl.enabled -}}
{{- $clientListeners := ternary (list "clients" "external") (list "clients") $values.external.enabled -}}

{{- /* `config` may override $defaults, but not $fixed. The data is below the volume's root, beside lost+found. */ -}}
{{- $fixed := dict
  "controller.quorum.bootstrap.servers" (join "," $controllers)
  "controller.listener.names" "CONTROLLER"
  "inter.broker.listener.name" "INTERNAL"
  "listener.security.protocol.map" (printf "CLIENTS:%s,EXTERNAL:%s,INTERNAL:%s,CONTROLLER:%s" $clients $clients $nodes $nodes)
  "log.dirs" "/var/lib/millstream/data"
  "admin.listen" "0.0.0.0:9644"
  "admin.ssl.enable" $values.tls.enabled
  "config.providers" "env,dir"
  "config.providers.env.class" (printf "%s.EnvVarConfigProvider" $providers)
  "config.providers.dir.class" (printf "%s.DirectoryConfigProvider" $providers)
-}}
{{- $defaults := dict
  "default.replication.factor" (min 3 $values.replicas)
  "min.insync.replicas" (ternary 2 1 (ge (int $values.replicas) 3))
  "log.format" "json"
-}}

{{- if $values.tls.enabled -}}
  {{- $_ := set $fixed "ssl.keystore.type" "PEM" -}}
  {{- $_ := set $fixed "ssl.truststore.type" "PEM" -}}
  {{- $_ := set $fixed "ssl.truststore.location" "/etc/millstream/tls/ca.crt" -}}
  {{- $_ := set $fixed "listener.name.internal.ssl.client.auth" "required" -}}
  {{- $_ := set $fixed "listener.name.controller.ssl.client.auth" "required" -}}
  {{- $_ := set $defaults "ssl.principal.mapping.rules" "RULE:^CN=([^,]+).*$/$1/,DEFAULT" -}}
  {{- range $clientListeners -}}
    {{- $_ := set $fixed (printf "listener.name.%s.ssl.client.auth" .) $values.tls.clientAuth -}}
  {{- end -}}
{{- end -}}

{{- $superUsers := prepend $values.acls.superUsers (printf "User:%s" $values.tls.commonName) -}}
{{- if $values.sasl.enabled -}}
  {{- $superUsers = append $superUsers (printf "User:%s" $values.sasl.adminUser) -}}
  {{- $_ := set $defaults "sasl.enabled.mechanisms" "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN" -}}
  {{- $_ := set $defaults "admin.login.enable" true -}}
  {{- $plain := printf "%s.plain.PlainLoginModule required user_%s=\"${env:ADMIN_PASSWORD_FOR_JAAS}\";" $modules $values.sasl.adminUser -}}
  {{- $scram := printf "%s.scram.ScramLoginModule required;" $modules -}}
  {{- range $listener := $clientListeners -}}
    {{- range $mechanism, $entry := dict "plain" $plain "scram-sha-256" $scram "scram-sha-512" $scram -}}
      {{- $_ := set $defaults (printf "listener.name.%s.%s.sasl.jaas.config" $listener $mechanism) $entry -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if $values.acls.enabled -}}
  {{- $_ := set $fixed "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" -}}
  {{- $_ := set $fixed "super.users" (join ";" $superUsers) -}}
  {{- $_ := set $defaults "admin.login.enable" true -}}
{{- end -}}
{{- if and (eq $values.tls.clientAuth "required") (not $values.sasl.enabled) -}}
  {{- /* Users have only their certificates, and the probes have none. */ -}}
  {{- $_ := set $defaults "listener.name.admin.ssl.client.auth" "requested" -}}
{{- end -}}
{{- if ($values.schemaRegistry).enabled -}}
  {{- $_ := set $fixed "schema.registry.listen" "0.0.0.0:8081" -}}
{{- end -}}
{{- if $values.metrics.tokenSecretName -}}
  {{- $_ := set $fixed "admin.login.enable" true -}}
  {{- $_ := set $fixed "admin.login.token" "${env:METRICS_TOKEN}" -}}
{{- end -}}

{{- $perPod := list "node.id" "broker.id" "process.roles" "listeners" "advertised.listeners" "broker.rack" "controller.quorum.voters" -}}
{{- range $name, $value := $values.config -}}
  {{- if or (hasKey $fixed $name) (has $name $perPod) -}}
    {{- fail (printf "config must not have %s: the chart derives it from other values" $name) -}}
  {{- end -}}
  {{- $_ := set $defaults $name $value -}}
{{- end -}}
{{- range $name, $value := $fixed -}}
  {{- $_ := set $defaults $name $value -}}
{{- end -}}

{{- /* Helm reads numbers as floats, and only toJson prints large ones without an exponent. */ -}}
{{- range $name, $value := $defaults -}}
{{ $name }}={{ ternary (toString $value) (toJson $value) (kindIs "string" $value) | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{ end -}}
{{- end -}}

{{- define "millstream.files" -}}
server.properties: |
  {{- include "millstream.properties" . | trim | nindent 2 }}
start.sh: |
  {{- .Files.Get "files/start.sh" | trim | nindent 2 }}
rack.sh: |
  {{- .Files.Get "files/rack.sh" | trim | nindent 2 }}
{{- end -}}
