/** The API paths of the kinds of objects that lbctl and the installer read, create and remove. */

const CORE_API = '/api/v1';
const RBAC_API = '/apis/rbac.authorization.k8s.io/v1';

const RESOURCES = {
  Service: [CORE_API, 'services'],
  ServiceAccount: [CORE_API, 'serviceaccounts'],
  ConfigMap: [CORE_API, 'configmaps'],
  Secret: [CORE_API, 'secrets'],
  Node: [CORE_API, 'nodes'],
  DaemonSet: ['/apis/apps/v1', 'daemonsets'],
  Job: ['/apis/batch/v1', 'jobs'],
  EndpointSlice: ['/apis/discovery.k8s.io/v1', 'endpointslices'],
  ClusterRole: [RBAC_API, 'clusterroles'],
  ClusterRoleBinding: [RBAC_API, 'clusterrolebindings'],
  Role: [RBAC_API, 'roles'],
  RoleBinding: [RBAC_API, 'rolebindings'],
  Lease: ['/apis/coordination.k8s.io/v1', 'leases'],
  Event: ['/apis/events.k8s.io/v1', 'events'],
} as const;

export type Kind = keyof typeof RESOURCES;

/** Returns the RBAC resource name and the API path. Omit `name` for the path of a list, and `namespace` for a cluster-wide path. */
export function resourcePath(
  kind: Kind,
  { namespace, name }: { readonly namespace?: string | undefined; readonly name?: string } = {},
): { readonly resource: string; readonly path: string } {
  const [root, resource] = RESOURCES[kind];
  const parts = [...(namespace ? ['namespaces', namespace] : []), resource, ...(name ? [name] : [])];
  return { resource, path: `${root}/${parts.map(encodeURIComponent).join('/')}` };
}

/** Formats an object's name for output, such as `Role kube-system/lbd`. */
export function objectText(
  kind: Kind,
  { namespace, name }: { readonly namespace?: string | undefined; readonly name: string },
): string {
  return `${kind} ${namespace === undefined ? '' : `${namespace}/`}${name}`;
}
