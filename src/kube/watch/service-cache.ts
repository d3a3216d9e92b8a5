/**
 * The format of the file with the last known Services. A host that reboots while the API server is away reads it and serves
 * the same Services as before (safety rule 7).
 */

import { fairOrder } from '../../lib/fair-share.ts';
import { formatPrefix } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { Steps } from '../../lib/steps.ts';
import { type ClusterIdentity, identityFields, isSameCluster, parseIdentity } from '../cluster-identity.ts';
import { type Item, serviceItem } from '../objects.ts';
import { recordOf, wholeOf } from '../raw.ts';
import type { Service } from '../types.ts';

/** Raised when the meaning of a field changes; a file of another version is ignored. */
const CACHE_VERSION = 1;
/** Raised when lbd stores more fields of a Service. Services from a file with another number may lack fields for allocation. */
const CACHE_FIELDS = 8;
export const MOST_CACHED_SERVICES = 10_000;
export const LARGEST_CACHE_BYTES = 16 * 1_024 * 1_024;
/** Room for all but the Services. */
const HEAD_BYTES = 1_024;

export type CachedServices = {
  readonly services: readonly Item<Service>[];
  /** False in the file of an early lbd, which served these Services and kept no record of Nodes. */
  readonly isWithNodes: boolean;
  /** The cluster that they are of, as far as the file says. */
  readonly cluster: ClusterIdentity;
};

export type CacheText = { readonly text: string /** How many did not fit. */; readonly omitted: number };

/**
 * The file's content, oldest Services first. One JSON object per line, so that people can read it.
 * Objects have the format of the Kubernetes API, so that the same functions read both.
 */
export function* cacheText(services: Iterable<Service>, cluster: ClusterIdentity): Steps<CacheText> {
  const sorted = [...services].sort((left, right) => left.createdAt - right.createdAt);
  const head = { version: CACHE_VERSION, fields: CACHE_FIELDS, ...identityFields(cluster) };
  const all: Line[] = [];
  for (const service of sorted) {
    yield;
    const text = JSON.stringify(apiShape(service));
    all.push({ namespace: service.namespace, text, bytes: mostBytes(text) + 2 });
  }
  const lines = fitting(all);
  yield;
  // One `join()` for all: each further step would copy megabytes again.
  const parts = [JSON.stringify(head).slice(0, -1), ',"services":[\n'];
  for (const [index, { text }] of lines.entries()) parts.push(index === 0 ? '' : ',\n', text);
  parts.push('\n]}\n');
  return { text: parts.join(''), omitted: all.length - lines.length };
}

type Line = { readonly namespace: string; readonly text: string; readonly bytes: number };

/** The lines that fit the limits. Overflow: the newest Services of the namespaces that use most of the file are left out. */
function fitting(all: readonly Line[]): readonly Line[] {
  let room = LARGEST_CACHE_BYTES - HEAD_BYTES;
  if (all.length <= MOST_CACHED_SERVICES && all.reduce((sum, { bytes }) => sum + bytes, 0) <= room)
    return all;
  const shareOf = ({ bytes }: Line) => Math.max(bytes / LARGEST_CACHE_BYTES, 1 / MOST_CACHED_SERVICES);
  const kept = new Set<Line>();
  for (const line of fairOrder(all, ({ namespace }) => namespace, shareOf)) {
    if (kept.size === MOST_CACHED_SERVICES || line.bytes > room) continue;
    room -= line.bytes;
    kept.add(line);
  }
  return all.filter((line) => kept.has(line));
}

/**
 * Reads the Services from the file's text. Fails with a reason unless it is a complete file of this version and from the
 * same cluster, as far as lbd can tell.
 */
export function parseCache(text: string, own: ClusterIdentity): Result<CachedServices, string> {
  let document: unknown;
  try {
    document = JSON.parse(text);
  } catch {
    return fail('it is not JSON');
  }
  const record = recordOf(document);
  if (record['version'] !== CACHE_VERSION) {
    return fail(`expected version ${CACHE_VERSION}, got ${JSON.stringify(record['version'])}`);
  }
  const cluster = parseIdentity(record);
  if (!isSameCluster(cluster, own)) {
    return fail(
      `it was saved for server ${JSON.stringify(cluster.server)}, but the kubeconfig points to ${JSON.stringify(own.server)} with a different CA`,
    );
  }
  const services = record['services'];
  if (!Array.isArray(services)) return fail('it contains no list of Services');
  const items = services.slice(0, MOST_CACHED_SERVICES).flatMap((raw) => cachedItem(raw) ?? []);
  // Without a resourceVersion, the first list replaces each Service and adds the missing fields.
  return ok({
    services:
      record['fields'] === CACHE_FIELDS ? items : items.map((item) => ({ ...item, resourceVersion: '' })),
    isWithNodes: record['fields'] !== undefined,
    cluster,
  });
}

function cachedItem(raw: unknown): Item<Service> | undefined {
  const item = serviceItem(raw);
  if (item?.value === undefined) return undefined;
  const createdAt = wholeOf(recordOf(raw)['createdAt'], 0, Number.MAX_SAFE_INTEGER) ?? 0;
  return { ...item, value: { ...item.value, createdAt } };
}

/** Upper limit of the text's length in UTF-8. Exact for ASCII; otherwise 3 bytes for each UTF-16 unit. */
function mostBytes(text: string): number {
  return /^[\x20-\x7e]*$/.test(text) ? text.length : text.length * 3;
}

function apiShape(service: Service): unknown {
  return {
    createdAt: service.createdAt,
    metadata: {
      namespace: service.namespace,
      name: service.name,
      uid: service.uid,
      resourceVersion: service.resourceVersion,
      ...(service.deleting ? { deletionTimestamp: 'set' } : {}),
      labels: service.labels,
      annotations: service.annotations,
    },
    spec: {
      type: service.type,
      loadBalancerClass: service.loadBalancerClass,
      loadBalancerIP: service.loadBalancerIp,
      externalIPs: service.externalIps,
      externalTrafficPolicy: service.externalTrafficPolicy,
      // An empty list would allow every client.
      loadBalancerSourceRanges:
        service.sourceRanges?.length === 0 ? [''] : service.sourceRanges?.map(formatPrefix),
      sessionAffinity: service.isSticky && 'ClientIP',
      // lbd needs no more of it than that there is one.
      selector: service.hasSelector && { set: 'true' },
      healthCheckNodePort: service.healthCheckNodePort,
      ipFamilies: service.ipFamilies,
      ipFamilyPolicy: service.ipFamilyPolicy,
      ports: service.ports,
    },
    status: {
      loadBalancer: { ingress: service.ingress },
      conditions:
        service.conditions && Object.entries(service.conditions).map(([type, said]) => ({ type, ...said })),
    },
  };
}
