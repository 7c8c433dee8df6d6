apiVersion: v2
name: roundsman
description: A distributed health checker
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.27.0-0"
