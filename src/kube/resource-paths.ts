/** Where the API server has the kinds of objects that lbctl creates and removes. */

const CORE = '/api/v1';
const RBAC = '/apis/rbac.authorization.k8s.io/v1';

const RESOURCES = {
  Service: [CORE, 'services'],
  ServiceAccount: [CORE, 'serviceaccounts'],
  ClusterRole: [RBAC, 'clusterroles'],
  ClusterRoleBinding: [RBAC, 'clusterrolebindings'],
  Role: [RBAC, 'roles'],
  RoleBinding: [RBAC, 'rolebindings'],
  Lease: ['/apis/coordination.k8s.io/v1', 'leases'],
  Event: ['/apis/events.k8s.io/v1', 'events'],
} as const;

export type Kind = keyof typeof RESOURCES;

/** The resource as RBAC names it, and its path. Without a name, the path of the list; without a namespace, that of the whole cluster. */
export function locate(
  kind: Kind,
  { namespace, name }: { readonly namespace?: string | undefined; readonly name?: string } = {},
): { readonly resource: string; readonly path: string } {
  const [root, resource] = RESOURCES[kind];
  const parts = [...(namespace ? ['namespaces', namespace] : []), resource, ...(name ? [name] : [])];
  return { resource, path: `${root}/${parts.map(encodeURIComponent).join('/')}` };
}

/** For output, such as `Role kube-system/lbd`. */
export function objectText(
  kind: Kind,
  { namespace, name }: { readonly namespace?: string | undefined; readonly name: string },
): string {
  return `${kind} ${namespace === undefined ? '' : `${namespace}/`}${name}`;
}
