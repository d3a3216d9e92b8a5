# lbd's configuration, with the tables and keys of lbd.toml. One pool is enough:
#
#   config:
#     pool:
#       - name: default
#         addresses: [10.0.0.100-10.0.0.120]
#
# pool, address, local, virtual, egress and bgp go to the ConfigMap kube-system/lbd. The installer writes gossip, metrics, firewall,
# dead_nodes, arp, log, interface, kubernetes and ipam to each host. "metrics: {}" listens on port 7472 of the node's IP.
#
# Credentials come from Secrets: password_secret in bgp.peer, and token_secret and ca_secret in ipam. Each has a "name", a "key"
# (default: password, token and ca.crt) and a "namespace" (default: the release's).
config:
  firewall:
    service_ports_only: true

image:
  # The name under which containerd imports the image. Change it if you push the image to a registry.
  repository: localhost/lbd
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The nodes that get lbd. The chart always restricts them to Linux on amd64 and arm64.
nodeSelector: {}
# Only nodeAffinity.
affinity: {}
# All taints, so that control plane nodes get lbd too.
tolerations:
  - operator: Exists
priorityClassName: system-node-critical
# For the installer's pod. lbd itself runs outside of it.
resources:
  requests:
    cpu: 10m
    memory: 32Mi

# How many hosts an upgrade restarts at a time: a number or a percentage.
maxUnavailable: 1

# The URL of the API server for the hosts. It must work without kube-proxy. Default: the one that each node's kubelet uses.
apiServer: ""

# A Secret with the entry gossip.keys, as "name" or "namespace/name". Default: the installers generate a key.
existingSecret: ""

# Removes lbd from all hosts and from the cluster. For kubectl and Argo CD; "helm uninstall" does not need it.
uninstall: false
# Whether an uninstall also removes the VIPs from the status of the Services. If they stay, a new install gives each Service its old VIP.
clearVipsOnUninstall: false

# Objects for the Prometheus Operator. Set the labels that your Prometheus selects, such as "release: kube-prometheus-stack".
prometheus:
  podMonitor:
    enabled: false
    labels: {}
  rules:
    enabled: false
    labels: {}
