# Generated from the source by "make docs". Do not edit.
sharedTables: ["pool","address","local","virtual","egress","bgp"]
rules:
  lbd:
    - {"apiGroups":[""],"resources":["services"],"verbs":["list","watch"]}
    - {"apiGroups":[""],"resources":["services/status"],"verbs":["patch"]}
    - {"apiGroups":["discovery.k8s.io"],"resources":["endpointslices"],"verbs":["list","watch"]}
    - {"apiGroups":[""],"resources":["nodes"],"verbs":["list","watch"]}
    - {"apiGroups":["events.k8s.io"],"resources":["events"],"verbs":["create","patch"]}
    - {"apiGroups":[""],"resources":["namespaces"],"verbs":["list","watch"]}
    - {"apiGroups":["networking.k8s.io"],"resources":["servicecidrs"],"verbs":["list"]}
    - {"apiGroups":["coordination.k8s.io"],"resources":["leases"],"verbs":["create","get","patch"],"resourceNames":["lbd-allocator"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["serviceaccounts/token"],"verbs":["create"],"resourceNames":["lbd"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["configmaps"],"verbs":["get","list","watch"],"resourceNames":["lbd"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["configmaps"],"verbs":["get","create","patch"],"resourceNames":["lbd-status"],"namespace":"kube-system"}
  egress:
    - {"apiGroups":[""],"resources":["pods"],"verbs":["list","watch"]}
  installer:
    - {"apiGroups":[""],"resources":["serviceaccounts/token"],"verbs":["create"],"resourceNames":["lbd"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["configmaps"],"verbs":["get","create","patch"],"resourceNames":["lbd-installer"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["nodes"],"verbs":["get"]}
    - {"apiGroups":["coordination.k8s.io"],"resources":["leases"],"verbs":["get"],"resourceNames":["lbd-allocator"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["secrets"],"verbs":["get","patch"],"resourceNames":["lbd-generated-key"],"namespace":"kube-system"}
    - {"apiGroups":["discovery.k8s.io"],"resources":["endpointslices"],"verbs":["get"],"resourceNames":["kubernetes"],"namespace":"default"}
  installerWithSecret:
    - {"apiGroups":[""],"resources":["serviceaccounts/token"],"verbs":["create"],"resourceNames":["lbd"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["configmaps"],"verbs":["get","create","patch"],"resourceNames":["lbd-installer"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["nodes"],"verbs":["get"]}
    - {"apiGroups":["coordination.k8s.io"],"resources":["leases"],"verbs":["get"],"resourceNames":["lbd-allocator"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["secrets"],"verbs":["get"],"resourceNames":["$SECRET_NAME"],"namespace":"$SECRET_NAMESPACE"}
    - {"apiGroups":["discovery.k8s.io"],"resources":["endpointslices"],"verbs":["get"],"resourceNames":["kubernetes"],"namespace":"default"}
  configCheck:
    - {"apiGroups":[""],"resources":["configmaps"],"verbs":["get"],"resourceNames":["lbd","lbd-status"],"namespace":"kube-system"}
    - {"apiGroups":["apps"],"resources":["daemonsets"],"verbs":["get"],"resourceNames":["lbd-installer"],"namespace":"$RELEASE_NAMESPACE"}
  uninstall:
    - {"apiGroups":["batch"],"resources":["jobs"],"verbs":["get"],"namespace":"$RELEASE_NAMESPACE"}
    - {"apiGroups":[""],"resources":["configmaps"],"verbs":["get"],"resourceNames":["lbd-uninstall-guard"],"namespace":"$RELEASE_NAMESPACE"}
    - {"apiGroups":["apps"],"resources":["daemonsets"],"verbs":["get","patch"],"resourceNames":["lbd-installer"],"namespace":"$RELEASE_NAMESPACE"}
    - {"apiGroups":[""],"resources":["nodes"],"verbs":["get"]}
    - {"apiGroups":[""],"resources":["services"],"verbs":["get","list"]}
    - {"apiGroups":[""],"resources":["services/status"],"verbs":["patch"]}
    - {"apiGroups":["events.k8s.io"],"resources":["events"],"verbs":["list","delete"]}
    - {"apiGroups":["rbac.authorization.k8s.io"],"resources":["rolebindings"],"verbs":["list"],"resourceNames":["lbd"]}
    - {"apiGroups":["rbac.authorization.k8s.io"],"resources":["clusterroles"],"verbs":["get","delete"],"resourceNames":["lbd","lbd-egress"]}
    - {"apiGroups":["rbac.authorization.k8s.io"],"resources":["clusterrolebindings"],"verbs":["get","delete"],"resourceNames":["lbd","lbd-egress"]}
    - {"apiGroups":["rbac.authorization.k8s.io"],"resources":["roles"],"verbs":["get","delete"],"resourceNames":["lbd"],"namespace":"kube-system"}
    - {"apiGroups":["rbac.authorization.k8s.io"],"resources":["rolebindings"],"verbs":["get","delete"],"resourceNames":["lbd"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["serviceaccounts"],"verbs":["get","delete"],"resourceNames":["lbd"],"namespace":"kube-system"}
    - {"apiGroups":["coordination.k8s.io"],"resources":["leases"],"verbs":["get","delete"],"resourceNames":["lbd-allocator"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["configmaps"],"verbs":["get","delete"],"resourceNames":["lbd","lbd-status","lbd-installer"],"namespace":"kube-system"}
    - {"apiGroups":[""],"resources":["secrets"],"verbs":["delete"],"resourceNames":["lbd-generated-key"],"namespace":"kube-system"}
