/** Finds and removes what lbd and lbctl created in a cluster. Needs an administrator's credentials. Failures are ApiErrors. */

import { LEASE_NAME, type LeaseRecord, leaseRecord } from '../lease.ts';
import { serviceItem } from '../objects.ts';
import { ACCOUNT_NAME, DEFAULT_ACCESS, EGRESS_ROLE, STATUS_CONFIG_MAP } from '../permissions.ts';
import { fullListOf, type RawRecord, recordOf } from '../raw.ts';
import { type Kind, resourcePath } from '../resource-paths.ts';
import { classifyPatchFailure, type StatusChange, statusPatch } from '../status-patch.ts';
import {
  ALLOCATED,
  ANNOUNCED,
  type ConditionChanges,
  EGRESS,
  hasHostAddress,
  hasHostPart,
  type Service,
  TAKEN_OVER,
} from '../types.ts';
import { type ApiClient, ApiError } from './api-client.ts';
import { REPORTING_CONTROLLER } from './event-writer.ts';

const PAGE_SIZE = 250;
/** How often to retry a status patch that conflicts with another controller's write. */
const MAX_CONFLICT_RETRIES = 5;

export type ObjectName = {
  readonly kind: Kind;
  readonly namespace?: string | undefined;
  readonly name: string;
};

export type CreatedObjects = {
  /** lbd's objects in deletion order. The ServiceAccount is first, to revoke its tokens. Bindings are last, because a retry needs them. */
  readonly objects: readonly ObjectName[];
  readonly leases: readonly { readonly namespace: string; readonly record: LeaseRecord }[];
  /** The Services whose status lbd wrote. */
  readonly services: readonly Service[];
  readonly events: readonly ObjectName[];
};

export async function findCreated(client: ApiClient): Promise<CreatedObjects> {
  const objects: ObjectName[] = [];
  const leases: CreatedObjects['leases'][number][] = [];
  for (const object of await possibleObjects(client)) {
    const { kind, namespace } = object;
    const raw = await ignoreNotFound(
      client.request({ verb: 'get', method: 'GET', ...resourcePath(kind, object) }),
    );
    if (raw !== undefined) objects.push(object);
    const record = kind === 'Lease' ? leaseRecord(raw) : undefined;
    if (record !== undefined && namespace !== undefined) leases.push({ namespace, record });
  }
  const services = await listAndPick(client, 'Service', undefined, (raw) => {
    const service = serviceItem(raw)?.value;
    return service?.conditions !== undefined || service?.isIngressOwn ? service : undefined;
  });
  const events = await listAndPick(client, 'Event', undefined, (raw) =>
    raw['reportingController'] === REPORTING_CONTROLLER ? nameOf('Event', raw) : undefined,
  );
  return { objects, leases, services, events };
}

/** Whether lbd wrote the VIPs in the status. VIPs that it adopted from another load balancer do not count. */
function hasOwnVips({ ingress, isIngressOwn, ingressManager, conditions }: Service): boolean {
  if (ingress.length === 0 || ingressManager !== undefined) return false;
  // Also accept lbd's `Allocated` condition as proof, because a restore from a backup drops managedFields.
  return isIngressOwn === true || conditions?.[ALLOCATED]?.status === 'True';
}

/** Deletes an object. Succeeds if it is already gone. */
export async function deleteObject(client: ApiClient, { kind, ...object }: ObjectName): Promise<void> {
  await ignoreNotFound(client.request({ verb: 'delete', method: 'DELETE', ...resourcePath(kind, object) }));
}

/**
 * The conditions that a Service has after an uninstall. With `keepsVips`, a VIP that lbd served but did not write keeps `Allocated`.
 * The hosts' state is gone by then, so nothing else shows a new installation that such a VIP is lbd's if no pool contains it.
 * An annotation would not do, because a tenant could forge it (safety rule 14).
 */
function conditionsAfterUninstall(service: Service, keepsVips: boolean): ConditionChanges {
  const none = { [ALLOCATED]: null, [ANNOUNCED]: null, [EGRESS]: null };
  const { [ALLOCATED]: allocated, [ANNOUNCED]: announced } = service.conditions ?? {};
  if (!keepsVips || service.isIngressOwn || allocated?.status !== 'True') return none;
  // These VIPs follow the hosts' addresses, which a new installation finds by itself.
  if (hasHostAddress(service) || hasHostPart(service)) return none;
  if (allocated.reason !== TAKEN_OVER && announced === undefined) return none;
  return { ...none, [ALLOCATED]: { status: 'True', reason: TAKEN_OVER, message: allocated.message } };
}

/** What an uninstall changes in one version of a Service's status. */
export type StatusCleanup = {
  readonly service: Service;
  readonly keepsVips: boolean;
  readonly conditions: ConditionChanges;
  readonly removesVips: boolean;
};

/** Plans the removal of lbd's conditions and VIPs from a status. `keepsVips` leaves the VIPs, and the evidence that they are lbd's. */
export function planCleanup(service: Service, keepsVips: boolean): StatusCleanup {
  const conditions = conditionsAfterUninstall(service, keepsVips);
  return { service, keepsVips, conditions, removesVips: hasOwnVips(service) && !keepsVips };
}

/** Applies the cleanup. If the Service has changed since it was listed, plans again. */
export async function clearStatus(client: ApiClient, planned: StatusCleanup): Promise<void> {
  const { resource, path } = resourcePath('Service', planned.service);
  let cleanup: StatusCleanup | undefined = planned;
  for (let conflicts = 0; cleanup !== undefined; conflicts++) {
    const change: StatusChange = { conditions: cleanup.conditions, ...(cleanup.removesVips && { ips: [] }) };
    try {
      await client.request({
        verb: 'patch',
        resource: `${resource}/status`,
        method: 'PATCH',
        path: `${path}/status`,
        contentType: 'application/strategic-merge-patch+json',
        body: statusPatch(cleanup.service, change, false, ''),
      });
      return;
    } catch (error) {
      const outcome = error instanceof ApiError ? classifyPatchFailure(error.failure) : 'failed';
      if (outcome === 'gone') return;
      if (outcome !== 'stale' || conflicts === MAX_CONFLICT_RETRIES) throw error;
    }
    const service = serviceItem(
      await ignoreNotFound(client.request({ verb: 'get', method: 'GET', resource, path })),
    )?.value;
    cleanup = service && planCleanup(service, planned.keepsVips);
  }
}

/** Returns the objects that `lbctl kubeconfig` and the allocator may have created. */
async function possibleObjects(client: ApiClient): Promise<readonly ObjectName[]> {
  // Search only namespaces that have a binding to lbd's ServiceAccount. Elsewhere, a Role or Lease with lbd's name may be a tenant's.
  const boundNamespaces = await listAndPick(client, 'RoleBinding', ACCOUNT_NAME, (raw) =>
    fullListOf(raw['subjects']).some(isOwnAccount) ? nameOf('RoleBinding', raw).namespace : undefined,
  );
  const { namespace: accountNamespace } = DEFAULT_ACCESS;
  const namespaces = [...new Set([accountNamespace, ...boundNamespaces])];
  const inEach = (kind: Kind, name: string) => namespaces.map((namespace) => ({ kind, namespace, name }));
  const forCluster = (kind: Kind) => [ACCOUNT_NAME, EGRESS_ROLE].map((name) => ({ kind, name }));
  return [
    { kind: 'ServiceAccount', namespace: accountNamespace, name: ACCOUNT_NAME },
    ...inEach('Lease', LEASE_NAME),
    ...inEach('ConfigMap', STATUS_CONFIG_MAP),
    ...forCluster('ClusterRole'),
    ...inEach('Role', ACCOUNT_NAME),
    ...forCluster('ClusterRoleBinding'),
    ...inEach('RoleBinding', ACCOUNT_NAME),
  ];
}

function isOwnAccount(subject: unknown): boolean {
  const { kind, name, namespace } = recordOf(subject);
  return kind === 'ServiceAccount' && name === ACCOUNT_NAME && namespace === DEFAULT_ACCESS.namespace;
}

/** Lists a kind in all namespaces, optionally filtered by name, and collects the results of `pick`. */
async function listAndPick<T>(
  client: ApiClient,
  kind: Kind,
  name: string | undefined,
  pick: (raw: RawRecord) => T | undefined,
): Promise<readonly T[]> {
  const { resource, path } = resourcePath(kind);
  const query = new URLSearchParams({ limit: String(PAGE_SIZE) });
  if (name !== undefined) query.set('fieldSelector', `metadata.name=${name}`);
  const picked: T[] = [];
  for (;;) {
    const page = recordOf(
      await client.request({ verb: 'list', resource, method: 'GET', path: `${path}?${query}` }),
    );
    picked.push(...fullListOf(page['items']).flatMap((item) => pick(recordOf(item)) ?? []));
    const next = recordOf(page['metadata'])['continue'];
    if (typeof next !== 'string' || next === '') return picked;
    query.set('continue', next);
  }
}

function nameOf(kind: Kind, raw: RawRecord): ObjectName {
  const { namespace, name } = recordOf(raw['metadata']);
  return { kind, namespace: String(namespace), name: String(name) };
}

export async function ignoreNotFound(request: Promise<unknown>): Promise<unknown> {
  try {
    return await request;
  } catch (error) {
    if (error instanceof ApiError && error.failure.status === 404) return undefined;
    throw error;
  }
}
