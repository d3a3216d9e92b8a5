/** The format of the Service cache file, which lets a host serve the same VIPs after booting while the API server is down. */

import { fairOrder } from '../../lib/fair-share.ts';
import { formatPrefix } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { Steps } from '../../lib/steps.ts';
import { type ClusterIdentity, identityFields, isSameCluster, parseIdentity } from '../cluster-identity.ts';
import { type Item, serviceItem } from '../objects.ts';
import { integerOf, type RawRecord, recordOf } from '../raw.ts';
import type { Service } from '../types.ts';

/** Increment this when the meaning of a field changes. A file with another version is ignored. */
const CACHE_VERSION = 1;
/** Increment this when lbd stores more fields of a Service, so that the first list replaces entries from older files. */
const CACHE_FIELDS_VERSION = 10;
export const MAX_CACHED_SERVICES = 10_000;
export const MAX_CACHE_BYTES = 16 * 1_024 * 1_024;
/** Space reserved for the file's header. */
const HEADER_BYTES = 1_024;

export type CachedServices = {
  readonly services: readonly Item<Service>[];
  /** False for a file without saved Nodes. */
  readonly hasSavedNodes: boolean;
  /** The cluster from which the Services were saved. */
  readonly cluster: ClusterIdentity;
};

export type CacheText = { readonly text: string; readonly omitted: number };

/** Formats the file: one Service per line, oldest first, in the API's JSON format so that the same parser reads both. */
export function* cacheText(services: Iterable<Service>, cluster: ClusterIdentity): Steps<CacheText> {
  const sorted = [...services].sort((left, right) => left.createdAt - right.createdAt);
  const head = { version: CACHE_VERSION, fields: CACHE_FIELDS_VERSION, ...identityFields(cluster) };
  const all: Line[] = [];
  for (const service of sorted) {
    yield;
    const text = JSON.stringify(apiShape(service));
    all.push({ namespace: service.namespace, text, bytes: maxUtf8Bytes(text) + 2 });
  }
  const lines = linesThatFit(all);
  yield;
  // Assemble the file with a single `join()`, because each further concatenation would copy megabytes.
  const parts = [JSON.stringify(head).slice(0, -1), ',"services":[\n'];
  for (const [index, { text }] of lines.entries()) parts.push(index === 0 ? '' : ',\n', text);
  parts.push('\n]}\n');
  return { text: parts.join(''), omitted: all.length - lines.length };
}

type Line = { readonly namespace: string; readonly text: string; readonly bytes: number };

/** Returns the Services that fit into the cache file. The namespaces that use the most space lose their newest Services first. */
function linesThatFit(all: readonly Line[]): readonly Line[] {
  let freeBytes = MAX_CACHE_BYTES - HEADER_BYTES;
  if (all.length <= MAX_CACHED_SERVICES && all.reduce((sum, { bytes }) => sum + bytes, 0) <= freeBytes)
    return all;
  const shareOf = ({ bytes }: Line) => Math.max(bytes / MAX_CACHE_BYTES, 1 / MAX_CACHED_SERVICES);
  const kept = new Set<Line>();
  for (const line of fairOrder(all, ({ namespace }) => namespace, shareOf)) {
    if (kept.size === MAX_CACHED_SERVICES || line.bytes > freeBytes) continue;
    freeBytes -= line.bytes;
    kept.add(line);
  }
  return all.filter((line) => kept.has(line));
}

/** Parses the cache file. Fails with a reason if it is incomplete, of another version or from another cluster. */
export function parseCache(text: string, current: ClusterIdentity): Result<CachedServices, string> {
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
  if (!isSameCluster(cluster, current)) {
    return fail(
      `it was saved for server ${JSON.stringify(cluster.server)}, but the kubeconfig points to ${JSON.stringify(current.server)} with a different CA`,
    );
  }
  const services = record['services'];
  if (!Array.isArray(services)) return fail('it contains no list of Services');
  const items = services.slice(0, MAX_CACHED_SERVICES).flatMap((raw) => cachedItem(raw) ?? []);
  // Clear the resourceVersions of an older file, so that the first list replaces each Service and adds the missing fields.
  return ok({
    services:
      record['fields'] === CACHE_FIELDS_VERSION
        ? items
        : items.map((item) => ({ ...item, resourceVersion: '' })),
    hasSavedNodes: record['fields'] !== undefined,
    cluster,
  });
}

function cachedItem(raw: unknown): Item<Service> | undefined {
  const item = serviceItem(raw);
  if (item?.value === undefined) return undefined;
  const createdAt = integerOf(recordOf(raw)['createdAt'], 0, Number.MAX_SAFE_INTEGER) ?? 0;
  return { ...item, value: { ...item.value, createdAt, ...annotationLengthsOf(recordOf(raw)) } };
}

function annotationLengthsOf(line: RawRecord): Pick<Service, 'annotationLengths'> {
  const lengths = Object.entries(recordOf(line['annotationLengths'])).filter(
    (entry): entry is [string, number] => Number.isSafeInteger(entry[1]),
  );
  return lengths.length === 0 ? {} : { annotationLengths: Object.fromEntries(lengths) };
}

/** Returns an upper bound of the UTF-8 size: exact for ASCII, otherwise 3 bytes per UTF-16 unit. */
function maxUtf8Bytes(text: string): number {
  return /^[\x20-\x7e]*$/.test(text) ? text.length : text.length * 3;
}

function apiShape(service: Service): unknown {
  return {
    createdAt: service.createdAt,
    annotationLengths: service.annotationLengths,
    metadata: {
      namespace: service.namespace,
      name: service.name,
      uid: service.uid,
      resourceVersion: service.resourceVersion,
      ...(service.deleting ? { deletionTimestamp: 'set' } : {}),
      labels: service.labels,
      annotations: { ...service.annotations, ...service.ciliumAnnotations },
    },
    spec: {
      type: service.type,
      loadBalancerClass: service.loadBalancerClass,
      loadBalancerIP: service.loadBalancerIp,
      externalIPs: service.externalIps,
      clusterIP: service.isHeadless && 'None',
      externalTrafficPolicy: service.externalTrafficPolicy,
      // Write an invalid entry for unparsable ranges, because an empty list would allow every client.
      loadBalancerSourceRanges:
        service.sourceRanges?.length === 0 ? [''] : service.sourceRanges?.map(formatPrefix),
      sessionAffinity: service.isSticky && 'ClientIP',
      // Write a dummy selector, because lbd only needs to know that the Service has one.
      selector: service.hasSelector && { set: 'true' },
      healthCheckNodePort: service.healthCheckNodePort,
      ipFamilies: service.ipFamilies,
      ipFamilyPolicy: service.ipFamilyPolicy,
      ports: service.ports,
    },
    status: {
      loadBalancer: { ingress: service.ingress },
      conditions:
        service.conditions &&
        Object.entries(service.conditions).map(([type, condition]) => ({ type, ...condition })),
    },
  };
}
