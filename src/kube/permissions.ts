/** The Kubernetes permissions that lbd needs. The packaged RBAC manifests, `lbctl kubeconfig` and `lbd check` all use this list. */

import { LEASE_NAME } from './lease.ts';
import type { Kind } from './resource-paths.ts';

export type Permission = {
  /** The API group. Empty for the core group. */
  readonly group: string;
  /** The RBAC resource, including any subresource, as in `services/status`. */
  readonly resource: string;
  readonly verb: 'get' | 'list' | 'watch' | 'create' | 'patch';
  /** Where the permission applies. `lease`: the Lease's namespace. `self`: the ServiceAccount's namespace. `config-map`: that object. */
  readonly scope: 'cluster' | 'lease' | 'self' | 'config-map';
  /** The one object to which the permission is limited. Undefined if lbd needs several, or RBAC cannot name one (a POST). */
  readonly name: string | undefined;
  readonly reason: string;
  /** False if lbd can serve Services without this permission. */
  readonly isRequired: boolean;
};

/** Where lbd's objects are in the cluster. */
export type AccessOptions = {
  /** The namespace of the ServiceAccount. */
  readonly namespace: string;
  readonly leaseNamespace: string;
  /** `namespace/name` of lbd's ConfigMap. Default: `DEFAULT_CONFIG_MAP`. */
  readonly configMap?: string | undefined;
  /** Also grant `EGRESS_PERMISSIONS`. */
  readonly egress?: boolean;
};

/** The name of the ServiceAccount, the roles and the bindings. */
export const ACCOUNT_NAME = 'lbd';
export const DEFAULT_CONFIG_MAP = 'kube-system/lbd';
/** The ConfigMap in the Lease's namespace in which the allocator publishes the cluster's state. */
export const STATUS_CONFIG_MAP = 'lbd-status';
export const DEFAULT_ACCESS: AccessOptions = { namespace: 'kube-system', leaseNamespace: 'kube-system' };

const COORDINATION = 'coordination.k8s.io';
const DISCOVERY = 'discovery.k8s.io';
const EVENTS = 'events.k8s.io';
const NETWORKING = 'networking.k8s.io';

/** Server-side apply needs `create` and `patch`. Unlike a POST, it lets RBAC limit `create` to one name. */
export const STATUS_PERMISSIONS: readonly Permission[] = [
  onStatusConfigMap('get', 'avoid overwriting the state that a newer allocator has published'),
  onStatusConfigMap('create', "publish the cluster's state for kubectl"),
  onStatusConfigMap('patch', 'keep that state up to date'),
];

export const PERMISSIONS: readonly Permission[] = [
  clusterWide('', 'services', 'list', 'find the Services of type LoadBalancer and their VIPs'),
  clusterWide('', 'services', 'watch', 'notice when a Service is created, changed or deleted'),
  clusterWide('', 'services/status', 'patch', 'write the VIPs of a Service to its status'),
  clusterWide(DISCOVERY, 'endpointslices', 'list', 'know which nodes have ready endpoints of a Service'),
  clusterWide(DISCOVERY, 'endpointslices', 'watch', 'notice when endpoints change'),
  clusterWide('', 'nodes', 'list', 'know which nodes are ready and may own VIPs'),
  clusterWide('', 'nodes', 'watch', 'notice when the readiness of a node changes'),
  clusterWide(EVENTS, 'events', 'create', 'show in "kubectl describe service" what lbd did and why', false),
  clusterWide(EVENTS, 'events', 'patch', 'count a repeated Event instead of creating a new one', false),
  clusterWide('', 'namespaces', 'list', "find the namespaces that match a pool's namespace_selector", false),
  clusterWide('', 'namespaces', 'watch', 'notice when namespace labels change', false),
  clusterWide(
    NETWORKING,
    'servicecidrs',
    'list',
    'know the clusterIP ranges, so that no VIP is allocated from them',
    false,
  ),
  onLease('create', 'create the Lease that elects the allocator'),
  onLease('get', 'see which host is the allocator'),
  onLease('patch', 'acquire, renew and release the Lease'),
  {
    group: '',
    resource: 'serviceaccounts/token',
    verb: 'create',
    scope: 'self',
    name: ACCOUNT_NAME,
    reason: 'renew its own token before it expires',
    isRequired: false,
  },
  onConfigMap(
    'get',
    'read the configuration of all hosts (config_map) at the first start, and for "lbctl check"',
  ),
  onConfigMap('list', 'read it while lbd runs'),
  onConfigMap('watch', 'notice when it changes'),
  ...STATUS_PERMISSIONS,
];

/** The permissions for egress IPs. They have a separate role, so that reapplying the main role does not revoke them. */
export const EGRESS_PERMISSIONS: readonly Permission[] = [
  clusterWide(
    '',
    'pods',
    'list',
    'verify that a pod is in the namespace of the Service whose VIP is its egress IP',
    false,
  ),
  clusterWide('', 'pods', 'watch', 'notice when a pod gets or loses its IP', false),
];
export const EGRESS_ROLE = 'lbd-egress';
export const GRANT_EGRESS_COMMAND = 'kubectl apply -f /usr/share/lbd/kubernetes/rbac-egress.yaml';

/** The command that updates lbd's roles. The packaged manifest has the default names, and would revoke access to any others. */
export function updateRolesCommand({
  leaseNamespace,
  configMap = DEFAULT_CONFIG_MAP,
}: Pick<AccessOptions, 'leaseNamespace' | 'configMap'>): string {
  if (leaseNamespace === DEFAULT_ACCESS.leaseNamespace && configMap === DEFAULT_CONFIG_MAP)
    return 'kubectl apply -f /usr/share/lbd/kubernetes/rbac.yaml';
  // Discard the new kubeconfig, because the host's present one keeps working.
  return `lbctl kubeconfig --lease-namespace ${leaseNamespace} --config-map ${configMap} -o - >/dev/null`;
}

function clusterWide(
  group: string,
  resource: string,
  verb: Permission['verb'],
  reason: string,
  isRequired = true,
): Permission {
  return { group, resource, verb, scope: 'cluster', name: undefined, reason, isRequired };
}

function onLease(verb: Permission['verb'], reason: string): Permission {
  const name = LEASE_NAME;
  return { group: COORDINATION, resource: 'leases', verb, scope: 'lease', name, reason, isRequired: true };
}

function onConfigMap(verb: Permission['verb'], reason: string): Permission {
  return {
    group: '',
    resource: 'configmaps',
    verb,
    scope: 'config-map',
    name: undefined,
    reason,
    isRequired: false,
  };
}

function onStatusConfigMap(verb: Permission['verb'], reason: string): Permission {
  return { ...onConfigMap(verb, reason), scope: 'lease', name: STATUS_CONFIG_MAP };
}

/** An RBAC PolicyRule. Without a namespace, it applies to the whole cluster. */
export type AccessRule = {
  readonly apiGroups: readonly string[];
  readonly resources: readonly string[];
  readonly verbs: readonly string[];
  readonly resourceNames?: readonly string[];
  readonly namespace?: string;
};

/** Returns the namespace to which a permission is limited, or undefined for the whole cluster. */
export function namespaceOf({ scope }: Permission, options: AccessOptions): string | undefined {
  switch (scope) {
    case 'cluster':
      return undefined;
    case 'lease':
      return options.leaseNamespace;
    case 'self':
      return options.namespace;
    case 'config-map':
      return configMapIn(options).namespace;
  }
}

/** Returns the name of the object to which a permission is limited, if any. */
export function nameOf({ scope, name }: Permission, options: AccessOptions): string | undefined {
  return scope === 'config-map' ? configMapIn(options).name : name;
}

function configMapIn({ configMap = DEFAULT_CONFIG_MAP }: AccessOptions): {
  readonly namespace: string;
  readonly name: string;
} {
  const [namespace = '', name = ''] = configMap.split('/');
  return { namespace, name };
}

/** Converts the permissions into RBAC rules. Permissions that differ only by their verb share a rule. */
export function accessRules(options: AccessOptions, granted = PERMISSIONS): readonly AccessRule[] {
  const groups = new Map<string, [Permission, ...Permission[]]>();
  for (const permission of granted) {
    const { group, resource, scope, name } = permission;
    const key = JSON.stringify([group, resource, scope, name]);
    const existing = groups.get(key);
    if (existing === undefined) groups.set(key, [permission]);
    else existing.push(permission);
  }
  return [...groups.values()].map((permissions) => {
    const [first] = permissions;
    const { group, resource } = first;
    const [namespace, name] = [namespaceOf(first, options), nameOf(first, options)];
    return {
      apiGroups: [group],
      resources: [resource],
      verbs: permissions.map(({ verb }) => verb),
      ...(name === undefined ? {} : { resourceNames: [name] }),
      ...(namespace === undefined ? {} : { namespace }),
    };
  });
}

export type Manifest = {
  readonly apiVersion: string;
  readonly kind: Kind;
  readonly metadata: { readonly name: string; readonly namespace?: string };
  readonly [field: string]: unknown;
};

const RBAC_GROUP = 'rbac.authorization.k8s.io';

/** Returns lbd's ServiceAccount, roles and bindings, in creation order. */
export function accessManifests(options: AccessOptions): readonly Manifest[] {
  const rules = accessRules(options);
  const namespaces = [...new Set(rules.map(({ namespace }) => namespace))];
  const account: Manifest = {
    apiVersion: 'v1',
    kind: 'ServiceAccount',
    metadata: { name: ACCOUNT_NAME, namespace: options.namespace },
    automountServiceAccountToken: false,
  };
  const roles = namespaces.flatMap((namespace) => {
    const namespaceRules = rules.filter((rule) => rule.namespace === namespace);
    return roleManifests(options, ACCOUNT_NAME, namespace, namespaceRules);
  });
  const egress = roleManifests(options, EGRESS_ROLE, undefined, accessRules(options, EGRESS_PERMISSIONS));
  return [account, ...roles, ...(options.egress === true ? egress : [])];
}

function roleManifests(
  options: AccessOptions,
  name: string,
  namespace: string | undefined,
  rules: readonly AccessRule[],
): readonly Manifest[] {
  const kind = namespace === undefined ? 'ClusterRole' : 'Role';
  const apiVersion = `${RBAC_GROUP}/v1`;
  const metadata = { name, ...(namespace === undefined ? {} : { namespace }) };
  return [
    { apiVersion, kind, metadata, rules: rules.map(({ namespace: _, ...rule }) => rule) },
    {
      apiVersion,
      kind: `${kind}Binding`,
      metadata,
      roleRef: { apiGroup: RBAC_GROUP, kind, name },
      subjects: [{ kind: 'ServiceAccount', name: ACCOUNT_NAME, namespace: options.namespace }],
    },
  ];
}
