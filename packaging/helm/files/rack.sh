#!/bin/sh
# Writes the label RACK_LABEL of this pod's Kubernetes node to /tmp/rack, or an empty file if the node lacks it.
set -eu

account=/var/run/secrets/kubernetes.io/serviceaccount
printf 'Authorization: Bearer %s\n' "$(cat $account/token)" |
  curl --silent --show-error --fail --max-time 20 --retry 3 --cacert $account/ca.crt --header @- \
    --output /tmp/node.json "https://kubernetes.default.svc/api/v1/nodes/$NODE_NAME"
grep -o "\"$RACK_LABEL\": *\"[^\"]*\"" /tmp/node.json | head -n 1 | cut -d '"' -f 4 > /tmp/rack
