# The permissions that lbd needs: kubectl apply -f rbac.yaml
#
# "lbctl kubeconfig" creates the same objects and a token. The list comes from src/kube/permissions.ts;
# "lbctl check" verifies each permission. Egress needs rbac-egress.yaml as well.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lbd
  namespace: kube-system
# lbd runs on the hosts; no pod needs this account's token.
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lbd
rules:
  # list: find the Services of type LoadBalancer and their VIPs
  # watch: notice when a Service is created, changed or deleted
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  # patch: write the VIPs of a Service to its status
  - apiGroups: [""]
    resources: [services/status]
    verbs: [patch]
  # list: know which nodes have ready endpoints of a Service
  # watch: notice when endpoints change
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  # list: know which nodes are ready and may own VIPs
  # watch: notice when the readiness of a node changes
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  # create: show in "kubectl describe service" what lbd did and why
  # patch: count a repeated Event instead of creating a new one
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  # list: find the namespaces that match a pool's namespace_selector
  # watch: notice when namespace labels change
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # list: know the clusterIP ranges, so that no VIP is allocated from them
  - apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: lbd
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: lbd
subjects:
  - kind: ServiceAccount
    name: lbd
    namespace: kube-system
---
# Change the namespace if you set kubernetes.lease_namespace in /etc/lbd.toml.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lbd
  namespace: kube-system
rules:
  # create: create the Lease that elects the allocator
  # get: see which host is the allocator
  # patch: acquire, renew and release the Lease
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, get, patch]
    resourceNames: [lbd-allocator]
  # create: renew its own token before it expires
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    verbs: [create]
    resourceNames: [lbd]
  # get: read the configuration of all hosts (config_map) at the first start, and for "lbctl check"
  # list: read it while lbd runs
  # watch: notice when it changes
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch]
    resourceNames: [lbd]
  # get: avoid overwriting the state that a newer allocator has published
  # create: publish the cluster's state for kubectl
  # patch: keep that state up to date
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, create, patch]
    resourceNames: [lbd-status]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: lbd
  namespace: kube-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: lbd
subjects:
  - kind: ServiceAccount
    name: lbd
    namespace: kube-system
