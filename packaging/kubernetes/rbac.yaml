# What lbd may do in the cluster: kubectl apply -f rbac.yaml
#
# "lbctl kubeconfig" makes the same objects, and a token with them. The list is that of src/kube/permissions.ts;
# "lbd check" asks the API server for each verb of it. Egress needs rbac-egress.yaml as well.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lbd
  namespace: kube-system
# lbd runs on the hosts; no pod is to get this account's token.
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lbd
rules:
  # list: find the Services of type LoadBalancer and the addresses that they have
  # watch: learn at once when a Service comes, changes or goes
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  # patch: write the addresses given to a Service into its status
  - apiGroups: [""]
    resources: [services/status]
    verbs: [patch]
  # list: know which nodes have ready endpoints of a Service
  # watch: learn at once when endpoints come, go or get unready
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  # list: know which nodes are ready and may own addresses
  # watch: learn at once when a node gets ready or unready
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  # create: show in "kubectl describe service" what lbd did with it and why
  # patch: count an Event that repeats instead of writing another one
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  # list: find the namespaces with the labels that a pool is for (namespace_selector)
  # watch: learn at once when these labels change
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # list: know the ranges of clusterIPs, so that no Service gets one as its external address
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
# In another namespace if kubernetes.lease_namespace of /etc/lbd.toml says so.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lbd
  namespace: kube-system
rules:
  # create: create the Lease that decides which host allocates addresses
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  # get: see which host allocates, and whether it still does
  # patch: take, renew and give up the Lease
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, patch]
    resourceNames: [lbd-allocator]
  # create: renew its own token before that expires
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    verbs: [create]
    resourceNames: [lbd]
  # get: read the configuration of all hosts (config_map) at the first start, and for "lbd check"
  # list: read it while lbd runs
  # watch: learn at once when it changes
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch]
    resourceNames: [lbd]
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
