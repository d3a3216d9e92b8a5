# lbd's configuration, with the tables and keys of lbd.toml. One pool is enough:
#
#   config:
#     pool:
#       - name: default
#         addresses: [10.0.0.200-10.0.0.220]
#
# pool, address, local, virtual, egress and bgp go to the ConfigMap kube-system/lbd. The installer writes gossip, metrics, firewall,
# dead_nodes, ebpf, arp, log, interface, kubernetes and ipam to each host. "metrics: {}" listens on port 7472 of the node's IP.
#
# Credentials come from Secrets: password_secret in bgp.peer, and token_secret and ca_secret in ipam. Each has a "name", a "key"
# (default: password, token and ca.crt) and a "namespace" (default: the release's).
config:
  firewall:
    # false turns the port filter off.
    service_ports_only: true

image:
  # The image's name without a tag. A name that begins with "localhost/" is never pulled: import that image on each node.
  # global.imageRegistry, if set, replaces the registry in this name.
  repository: localhost/lbd
  # Default: the chart's appVersion.
  tag: ""
  # Pins an image from a registry: "sha256:" and 64 hexadecimal digits.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# For all objects of the chart. The pods get these labels too.
commonLabels: {}
commonAnnotations: {}
# For all pods of the chart.
podLabels: {}
podAnnotations: {}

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

# Keeps the installer from writing the file that k3s or MicroK8s needs to tolerate VIPs.
omitWorkarounds: false

# Removes lbd from all hosts and from the cluster. For kubectl and Argo CD; "helm uninstall" does not need it.
uninstall: false
# Omits the uninstall hooks, for Argo CD. Deleting the release then leaves lbd running, and only "uninstall: true" removes it.
omitHooks: false
# Whether an uninstall also removes the VIPs from the status of the Services. If they stay, a new install gives each Service its old VIP.
clearVipsOnUninstall: false

# Objects for the Prometheus Operator. Set the labels that your Prometheus selects, such as "release: kube-prometheus-stack".
prometheus:
  podMonitor:
    enabled: false
    labels: {}
    # The alerts need a sample at least once a minute.
    interval: 30s
    # Applied after the chart's own relabelings.
    relabelings: []
    metricRelabelings: []
  rules:
    enabled: false
    labels: {}
    # The alerts to leave out, such as "LbdHostDrained: true".
    disabled: {}

grafana:
  # The dashboard as a ConfigMap, for Grafana's sidecar. It has the label grafana_dashboard: "1", unless you set another value.
  dashboard:
    enabled: false
    # Default: the release's namespace.
    namespace: ""
    labels: {}
    annotations: {}
