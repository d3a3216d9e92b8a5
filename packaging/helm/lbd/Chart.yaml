# Generated from the source by "make docs". Do not edit.
apiVersion: v2
name: lbd
description: Installs lbd, a load balancer for bare metal, as a systemd service on each node
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: '>=1.21.0-0'
annotations:
  licenses: Apache-2.0
