#!/usr/bin/env bash
# Starts the node of this pod. server.properties is the same for all pods; this script adds the settings that differ.
set -euo pipefail

id=${POD_NAME##*-}
host=$POD_NAME.$POD_DOMAIN
roles=broker
listeners=CLIENTS://:9092,INTERNAL://:9094
advertised=CLIENTS://$host:9092,INTERNAL://$host:9094
if [ "$id" -lt "$CONTROLLERS" ]; then
  roles+=,controller
  listeners+=,CONTROLLER://:9093
  advertised+=,CONTROLLER://$host:9093
fi
if [ -n "${EXTERNAL_HOST:-}" ]; then
  listeners+=,EXTERNAL://:9095
  advertised+=,EXTERNAL://${EXTERNAL_HOST//"{id}"/$id}:9095
fi
options=(--node-id "$id" --set "process.roles=$roles" --default "cores=$CPU_REQUEST")
options+=(--set "listeners=$listeners" --set "advertised.listeners=$advertised")

if [ -n "${RACK_LABEL:-}" ]; then
  [ ! -e /tmp/rack ] || RACK=$(< /tmp/rack)
  if [ -z "${RACK:-}" ]; then
    echo "cannot set broker.rack: the label $RACK_LABEL is missing; check rack.label and rack.from" >&2
    exit 1
  fi
  options+=(--set "broker.rack=$RACK")
fi

# The broker reloads a key store that is one file. It reads a separate key and certificate only at startup.
tls=/etc/millstream/tls
if [ -e $tls/tls-combined.pem ]; then
  options+=(--set "ssl.keystore.location=$tls/tls-combined.pem")
elif [ -d $tls ]; then
  options+=(--set "ssl.keystore.key=\${dir:$tls:tls.key}" --set "ssl.keystore.certificate.chain=\${dir:$tls:tls.crt}")
fi

# server.properties refers to these variables. Reading a file this way drops its final newline.
if [ -n "${MILLSTREAM_PASSWORD_FILE:-}" ]; then
  password=$(< "$MILLSTREAM_PASSWORD_FILE")
  if [ -z "$password" ]; then
    echo "the administrator's password is empty; check the Secret in sasl.adminSecretName" >&2
    exit 1
  fi
  password=${password//\\/\\\\}
  export ADMIN_PASSWORD_FOR_JAAS=${password//\"/\\\"}
fi
if [ -d /etc/millstream/metrics ]; then
  METRICS_TOKEN=$(< /etc/millstream/metrics/token)
  export METRICS_TOKEN
fi

exec millstream serve --strict --config /etc/millstream/config/server.properties "${options[@]}"
