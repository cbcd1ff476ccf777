apiVersion: v2
name: millstream
description: A cluster of Millstream, a Kafka-compatible event broker
type: application
version: 0.1.0
appVersion: "0.1.0"
kubeVersion: ">=1.28.0-0"
keywords: [kafka, streaming]
