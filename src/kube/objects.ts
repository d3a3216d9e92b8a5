/** Parses raw API objects into the values that lbd stores. Never throws: invalid fields and unnamed objects are dropped. */

import { isReportedName } from '../lib/annotation-names.ts';
import { KNOWN_ANNOTATION_NAMES, MAX_ANNOTATION_LENGTH } from '../lib/annotations.ts';
import { FOREIGN_FINALIZERS } from '../lib/compat.ts';
import {
  FAMILY_BITS,
  familyOf,
  type Ip,
  ipFromBytes,
  ipToBytes,
  type Prefix,
  parseIp,
  parsePrefix,
  prefixContains,
  prefixOf,
} from '../lib/ip.ts';
import type { Labels } from '../lib/label-selector.ts';
import { CLUSTER_SERVICE } from './cluster-identity.ts';
import { k3sNodeIpNicOf } from './k3s-args.ts';
import { isIgnoredByKubeProxy } from './proxy-labels.ts';
import {
  enumOf,
  epochMsOf,
  fullListOf,
  integerOf,
  listOf,
  type RawRecord,
  recordOf,
  shortTextOf,
  textOf,
} from './raw.ts';
import {
  ALLOCATED,
  ANNOUNCED,
  type Conditions,
  type ConfigMap,
  EGRESS,
  type Endpoint,
  type EndpointSlice,
  type Ingress,
  isReleased,
  MAX_UNKNOWN_ANNOTATIONS,
  type Namespace,
  type Node,
  type NodeName,
  type Service,
  type ServiceKey,
  type ServicePort,
} from './types.ts';

/** A parsed API object for a reflector's cache. `value` is undefined if the object exists but lbd does not need to store it. */
export type Item<Value> = {
  readonly key: string;
  readonly resourceVersion: string;
  readonly value: Value | undefined;
};

/** Kubernetes' limit on the length of an object's name (RFC 1123). */
const MAX_NAME_LENGTH = 253;
const MAX_KEY_LENGTH = 317;
const MAX_IP_LENGTH = 64;
const MAX_LABEL_LENGTH = 63;
/** The most ports stored per Service. It allows every port of three protocols: a dropped port could hide a conflict on a shared VIP. */
const MAX_PORTS = 3 * 65_535;
const MAX_INGRESS = 64;
const MAX_EXTERNAL_IPS = 64;
const MAX_ENDPOINTS = 1_000;
const MAX_SOURCE_RANGES = 256;
const MAX_MANAGER_LENGTH = 128;
export const MAX_MESSAGE_LENGTH = 1_024;
const MAX_NODE_ADDRESSES = 64;

/** The IPv4-mapped IPv6 addresses (RFC 4291 2.5.5.2). */
const IPV4_MAPPED: Prefix = { network: '::ffff:0:0' as Ip, length: 96 };

/** lbd's name in metadata.managedFields, which the API server derives from the `User-Agent`. */
const LBD_FIELD_MANAGER = 'lbd';
const SERVICE_NAME_LABEL = 'kubernetes.io/service-name';
const MANAGED_BY_LABEL = 'endpointslice.kubernetes.io/managed-by';
const SLICE_CONTROLLER = 'endpointslice-controller.k8s.io';
/** The label that takes a Node out of load balancing (kubernetes.io/docs/reference/labels-annotations-taints). */
export const EXCLUDE_LABEL = 'node.kubernetes.io/exclude-from-external-load-balancers';
/** The texts that Go's `strconv.ParseBool()` reads as false. */
const FALSE_VALUES: ReadonlySet<unknown> = new Set(['false', 'False', 'FALSE', 'f', 'F', '0']);
const CALICO_ANNOTATIONS = ['projectcalico.org/IPv4Address', 'projectcalico.org/IPv6Address'] as const;
const OUT_OF_SERVICE_TAINT = 'node.kubernetes.io/out-of-service';

const SERVICE_TYPES = ['LoadBalancer', 'ClusterIP', 'NodePort', 'ExternalName'] as const;
const IP_FAMILIES = ['IPv4', 'IPv6'] as const;
const FAMILY_POLICIES = ['SingleStack', 'PreferDualStack', 'RequireDualStack'] as const;
const TRAFFIC_POLICIES = ['Cluster', 'Local'] as const;
const CONDITION_STATUSES = ['True', 'False', 'Unknown'] as const;
const PROTOCOLS = ['TCP', 'UDP', 'SCTP'] as const;
const ADDRESS_TYPES = ['IPv4', 'IPv6', 'FQDN'] as const;

/** Parses a Service. lbd stores only LoadBalancers, Services with leftover ingress or lbd conditions, and those with externalIPs. */
export function serviceItem(raw: unknown): Item<Service> | undefined {
  const object = recordOf(raw);
  const identity = identityOf(object, true);
  if (identity === undefined) return undefined;
  const service = serviceFrom(object, identity);
  const isNeeded =
    !isReleased(service) || service.conditions !== undefined || service.externalIps !== undefined;
  return {
    key: identity.key,
    resourceVersion: identity.resourceVersion,
    value: isNeeded ? service : undefined,
  };
}

function serviceFrom(object: RawRecord, identity: Identity): Service {
  const metadata = recordOf(object['metadata']);
  const spec = recordOf(object['spec']);
  const status = recordOf(recordOf(object['status'])['loadBalancer']);
  const conditions = conditionsOf(recordOf(object['status'])['conditions']);
  const labels = labelsOf(metadata['labels']);
  const externalIps = ipsOf(listOf(spec['externalIPs'], MAX_EXTERNAL_IPS));
  return {
    key: identity.key as ServiceKey,
    namespace: identity.namespace,
    name: identity.name,
    uid: uidOf(object) ?? '',
    resourceVersion: identity.resourceVersion,
    createdAt: epochMsOf(metadata['creationTimestamp']) ?? 0,
    deleting: typeof metadata['deletionTimestamp'] === 'string',
    ...foreignFinalizersOf(metadata),
    type: enumOf(spec['type'], SERVICE_TYPES) ?? textOf(spec['type'], 64) ?? 'ClusterIP',
    loadBalancerClass: textOf(spec['loadBalancerClass'], MAX_KEY_LENGTH),
    loadBalancerIp: textOf(spec['loadBalancerIP'], MAX_IP_LENGTH) || undefined,
    ...(externalIps.length === 0 ? {} : { externalIps }),
    ...(spec['clusterIP'] === 'None' ? { isHeadless: true } : {}),
    externalTrafficPolicy: enumOf(spec['externalTrafficPolicy'], TRAFFIC_POLICIES) ?? 'Cluster',
    healthCheckNodePort: integerOf(spec['healthCheckNodePort'], 1, 65_535),
    ...sourceRangesOf(spec['loadBalancerSourceRanges']),
    ...(spec['sessionAffinity'] === 'ClientIP' ? { isSticky: true } : {}),
    ...(Object.keys(recordOf(spec['selector'])).length > 0 ? { hasSelector: true } : {}),
    ipFamilies: wordsOf(spec['ipFamilies'], IP_FAMILIES, 2),
    ipFamilyPolicy: enumOf(spec['ipFamilyPolicy'], FAMILY_POLICIES) ?? 'SingleStack',
    ports: portsOf(spec['ports']),
    ...(labels === undefined ? {} : { labels }),
    ...annotationsOf(metadata['annotations']),
    ...ciliumAnnotationsOf(metadata['annotations']),
    ingress: listOf(status['ingress'], MAX_INGRESS).map(ingressOf),
    ...ingressManagerOf(metadata['managedFields']),
    ...(conditions === undefined ? {} : { conditions }),
  };
}

export function foreignFinalizersOf(metadata: RawRecord): Pick<Service, 'foreignFinalizers'> {
  const all = fullListOf(metadata['finalizers']);
  const foreignFinalizers = FOREIGN_FINALIZERS.filter((name) => all.includes(name));
  return foreignFinalizers.length === 0 ? {} : { foreignFinalizers };
}

function conditionsOf(raw: unknown): Conditions | undefined {
  const entries = fullListOf(raw).map(recordOf);
  const parsed = [ALLOCATED, ANNOUNCED, EGRESS].flatMap((type) => {
    const entry = entries.find((each) => each['type'] === type);
    if (entry === undefined) return [];
    const status = enumOf(entry['status'], CONDITION_STATUSES) ?? 'Unknown';
    const reason = textOf(entry['reason'], MAX_NAME_LENGTH) ?? '';
    return [[type, { status, reason, message: textOf(entry['message'], MAX_MESSAGE_LENGTH) ?? '' }]];
  });
  return parsed.length === 0 ? undefined : (Object.fromEntries(parsed) as Conditions);
}

/** Ignores the entries' `subresource`: those that Kubernetes 1.21 wrote lack it, also after an upgrade. Only a status write owns a status. */
function ingressManagerOf(managedFields: unknown): Pick<Service, 'ingressManager' | 'isIngressOwn'> {
  let isIngressOwn = false;
  for (const entry of fullListOf(managedFields).map(recordOf)) {
    const fields = recordOf(recordOf(recordOf(entry['fieldsV1'])['f:status'])['f:loadBalancer']);
    const manager = textOf(entry['manager'], MAX_MANAGER_LENGTH);
    if (!('f:ingress' in fields) || manager === undefined) continue;
    if (manager !== LBD_FIELD_MANAGER) return { ingressManager: manager };
    isIngressOwn = true;
  }
  return isIngressOwn ? { isIngressOwn } : {};
}

function portsOf(raw: unknown): readonly ServicePort[] {
  const ports: ServicePort[] = [];
  for (const entry of listOf(raw, MAX_PORTS)) {
    const record = recordOf(entry);
    const port = integerOf(record['port'], 1, 65_535);
    const nodePort = integerOf(record['nodePort'], 1, 65_535);
    const protocol = enumOf(record['protocol'], PROTOCOLS) ?? 'TCP';
    const name = shortTextOf(record['name'], MAX_LABEL_LENGTH);
    if (port === undefined) continue;
    ports.push({
      ...(name ? { name } : {}),
      protocol,
      port,
      ...(nodePort === undefined ? {} : { nodePort }),
    });
  }
  return ports;
}

/** Parses loadBalancerSourceRanges. One invalid entry discards all, because a partial list could make an IP family look unrestricted. */
function sourceRangesOf(raw: unknown): Pick<Service, 'sourceRanges'> {
  const { length } = fullListOf(raw);
  if (length === 0) return {};
  const ranges = listOf(raw, MAX_SOURCE_RANGES).flatMap((entry) => sourceRangeOf(entry) ?? []);
  return { sourceRanges: ranges.length === length ? ranges : [] };
}

/** Parses one source range as leniently as kube-proxy: allows spaces, host bits, leading zeros and IPv4-mapped IPv6 prefixes. */
function sourceRangeOf(entry: unknown): Prefix | undefined {
  const [, address = '', bits] =
    /^\s*(\S+)\/(\d{1,3})\s*$/.exec(shortTextOf(entry, MAX_IP_LENGTH) ?? '') ?? [];
  const ip = parseIp(address.includes(':') ? address : address.replaceAll(/\b0+(?=\d)/g, ''));
  if (ip === undefined || Number(bits) > FAMILY_BITS[familyOf(ip)]) return undefined;
  const range = prefixOf(ip, Number(bits));
  const mapped = prefixContains(IPV4_MAPPED, range.network)
    ? ipFromBytes(ipToBytes(ip).subarray(-4))
    : undefined;
  return mapped === undefined ? range : prefixOf(mapped, range.length - IPV4_MAPPED.length);
}

function ingressOf(raw: unknown): Ingress {
  const record = recordOf(raw);
  return {
    ip: textOf(record['ip'], MAX_IP_LENGTH),
    hostname: textOf(record['hostname'], MAX_NAME_LENGTH),
    ipMode: enumOf(record['ipMode'], ['VIP', 'Proxy'] as const) ?? textOf(record['ipMode'], 32),
  };
}

const CILIUM_ANNOTATION =
  /^(?:service\.cilium\.io\/[-.\w]{1,63}|io\.cilium\/global-service|io\.cilium\.service\/lb-l7)$/;
const MAX_CILIUM_ANNOTATIONS = 16;

function ciliumAnnotationsOf(raw: unknown): Pick<Service, 'ciliumAnnotations'> {
  const kept = Object.entries(recordOf(raw))
    .filter(([name]) => CILIUM_ANNOTATION.test(name))
    .slice(0, MAX_CILIUM_ANNOTATIONS)
    .map(([name, value]) => [name, textOf(value, 16) ?? '']);
  return kept.length === 0 ? {} : { ciliumAnnotations: Object.fromEntries(kept) };
}

const NO_ANNOTATIONS: Readonly<Record<string, string>> = Object.freeze({});

function annotationsOf(raw: unknown): Pick<Service, 'annotations' | 'annotationLengths'> {
  const kept: [string, string][] = [];
  const lengths: [string, number][] = [];
  let unknownCount = 0;
  for (const [name, value] of Object.entries(recordOf(raw))) {
    if (typeof value !== 'string') continue;
    if (KNOWN_ANNOTATION_NAMES.has(name)) {
      kept.push([name, textOf(value, MAX_ANNOTATION_LENGTH) ?? '']);
      if (value.length > MAX_ANNOTATION_LENGTH) lengths.push([name, value.length]);
    } else if (
      unknownCount < MAX_UNKNOWN_ANNOTATIONS &&
      name.length <= MAX_KEY_LENGTH &&
      isReportedName(name)
    ) {
      kept.push([name, '']);
      unknownCount += 1;
    }
  }
  return {
    annotations: kept.length === 0 ? NO_ANNOTATIONS : Object.fromEntries(kept),
    ...(lengths.length > 0 && { annotationLengths: Object.fromEntries(lengths) }),
  };
}

/** Parses an object's labels. Their number is not limited, because a selector may require any label or its absence. */
export function labelsOf(raw: unknown): Labels | undefined {
  const labels = Object.entries(recordOf(raw)).filter(
    ([name, value]) => name.length <= MAX_KEY_LENGTH && isLabelValue(value),
  );
  return labels.length === 0 ? undefined : (Object.fromEntries(labels) as Labels);
}

function isLabelValue(value: unknown): boolean {
  return typeof value === 'string' && value.length <= MAX_LABEL_LENGTH;
}

export function namespaceItem(raw: unknown): Item<Namespace> | undefined {
  const object = recordOf(raw);
  const identity = identityOf(object, false);
  if (identity === undefined) return undefined;
  const { key, name, resourceVersion } = identity;
  const labels = labelsOf(recordOf(object['metadata'])['labels']) ?? {};
  return { key, resourceVersion, value: { name, labels } };
}

/** The ConfigMap key that holds lbd's configuration. */
export const CONFIG_KEY = 'lbd.toml';
const MAX_IGNORED_KEYS = 10;

/** An entry of a ConfigMap, with the name that messages use for it. */
export function configMapEntry(field: 'data' | 'binaryData', key: string, value: unknown) {
  const text = typeof value === 'string' ? value : '';
  return field === 'data'
    ? { name: key, text }
    : { name: `binaryData.${key}`, text: Buffer.from(text, 'base64').toString() };
}

export function configMapItem(raw: unknown): Item<ConfigMap> | undefined {
  const object = recordOf(raw);
  const identity = identityOf(object, true);
  if (identity === undefined) return undefined;
  const { key, namespace, name, resourceVersion } = identity;
  const text = recordOf(object['data'])[CONFIG_KEY];
  const ignored = (['data', 'binaryData'] as const)
    .flatMap((field) =>
      Object.entries(recordOf(object[field])).map(([entry, value]) => configMapEntry(field, entry, value)),
    )
    .filter((entry) => entry.name !== CONFIG_KEY)
    .slice(0, MAX_IGNORED_KEYS);
  const uid = uidOf(raw) ?? '';
  return {
    key,
    resourceVersion,
    value: {
      namespace,
      name,
      uid,
      text: typeof text === 'string' ? text : undefined,
      ...(ignored.length > 0 && { ignored }),
      ...helmOwnerOf(recordOf(object['metadata'])),
    },
  };
}

/** The names end up in a suggested shell command, so only valid ones are kept. */
function helmOwnerOf(metadata: Readonly<Record<string, unknown>>): Pick<ConfigMap, 'helm'> {
  if (recordOf(metadata['labels'])['app.kubernetes.io/managed-by'] !== 'Helm') return {};
  const nameIn = (annotation: string) => {
    const value = recordOf(metadata['annotations'])[`meta.helm.sh/${annotation}`];
    return typeof value === 'string' && /^[a-z\d][a-z\d.-]{0,62}$/.test(value) ? value : undefined;
  };
  return { helm: { release: nameIn('release-name'), namespace: nameIn('release-namespace') } };
}

/** Parses an EndpointSlice. Endpoints with the same node and conditions are merged and counted. Pod IPs are kept only for `node`. */
export function endpointSliceItem(raw: unknown, node?: string): Item<EndpointSlice> | undefined {
  const object = recordOf(raw);
  const identity = identityOf(object, true);
  if (identity === undefined) return undefined;
  const labels = recordOf(recordOf(object['metadata'])['labels']);
  const isPlaceholder = isCiliumPlaceholder(object);
  // Some Cilium versions omit the service-name label from their placeholder slice. The slice then has the name of its Service.
  const service = shortTextOf(labels[SERVICE_NAME_LABEL] ?? (isPlaceholder ? identity.name : undefined), 63);
  const isApiServerSlice = identity.key === CLUSTER_SERVICE;
  // Trust pod IPs only in slices that the EndpointSlice controller maintains. It no longer corrects a slice that is being deleted.
  const isDeleting = typeof recordOf(object['metadata'])['deletionTimestamp'] === 'string';
  const isMaintained = labels[MANAGED_BY_LABEL] === SLICE_CONTROLLER && !isDeleting;
  const pods = isMaintained ? podsOn(node, object['endpoints']) : [];
  return {
    key: identity.key,
    resourceVersion: identity.resourceVersion,
    value: {
      namespace: identity.namespace,
      name: identity.name,
      service: service === undefined ? undefined : serviceKey(identity.namespace, service),
      addressType: enumOf(object['addressType'], ADDRESS_TYPES) ?? textOf(object['addressType'], 32) ?? '',
      endpoints: endpointsOf(object['endpoints']),
      ...(isApiServerSlice ? { addresses: addressesOfEndpoints(object['endpoints']) } : {}),
      ...(isMaintained && { isMaintained }),
      ...(pods.length === 0 ? {} : { pods }),
      ...(isPlaceholder ? { isCiliumPlaceholder: true } : proxiedEndpointsOf(object)),
    },
  };
}

/** Detects Cilium's dummy endpoint, where nothing listens (`isIngressDummyEndpoint()`, pkg/loadbalancer/reflectors/conversions.go). */
function isCiliumPlaceholder(slice: RawRecord): boolean {
  const [endpoint, ...others] = listOf(slice['endpoints'], 2);
  const [address] = listOf(recordOf(endpoint)['addresses'], 1);
  const [port] = listOf(slice['ports'], 1);
  return others.length === 0 && address === '192.192.192.192' && recordOf(port)['port'] === 9999;
}

/** Returns the endpoints that kube-proxy uses. Skips FQDN slices, because the API server allows loopback and link-local IPs in them. */
function proxiedEndpointsOf(slice: RawRecord): Pick<EndpointSlice, 'ready' | 'ports'> {
  const labels = recordOf(recordOf(slice['metadata'])['labels']);
  if (enumOf(slice['addressType'], IP_FAMILIES) === undefined || isIgnoredByKubeProxy(labels)) return {};
  const ports = portsOf(slice['ports']);
  const ready = listOf(slice['endpoints'], MAX_ENDPOINTS).flatMap((entry) => {
    const { node, ready: isReady } = endpointOf(recordOf(entry));
    if (!isReady) return [];
    const name = shortTextOf(recordOf(recordOf(entry)['targetRef'])['name'], MAX_NAME_LENGTH);
    return addressesOfEndpoints([entry]).map((ip) =>
      name === undefined ? { ip, node } : { ip, node, name },
    );
  });
  return ports.length === 0 || ready.length === 0 ? {} : { ready, ports };
}

function podsOn(node: string | undefined, raw: unknown): readonly Ip[] {
  const onNode = listOf(raw, MAX_ENDPOINTS).filter((endpoint) => recordOf(endpoint)['nodeName'] === node);
  return node === undefined ? [] : addressesOfEndpoints(onNode);
}

function addressesOfEndpoints(raw: unknown): readonly Ip[] {
  const endpoints = listOf(raw, MAX_ENDPOINTS).map(recordOf);
  return ipsOf(endpoints.flatMap((endpoint) => listOf(endpoint['addresses'], 1)));
}

function ipsOf(texts: readonly unknown[]): readonly Ip[] {
  return texts.flatMap((text) => parseIp(shortTextOf(text, MAX_IP_LENGTH) ?? '') ?? []);
}

function endpointsOf(raw: unknown): readonly Endpoint[] {
  const distinct = new Map<string, Endpoint>();
  for (const entry of listOf(raw, MAX_ENDPOINTS)) {
    const endpoint = endpointOf(recordOf(entry));
    const digest = `${endpoint.node ?? ''} ${endpoint.ready} ${endpoint.serving} ${endpoint.terminating}`;
    const existing = distinct.get(digest);
    distinct.set(
      digest,
      existing === undefined ? endpoint : { ...existing, count: (existing.count ?? 1) + 1 },
    );
  }
  return [...distinct.values()];
}

/** Parses an endpoint with the defaults of discovery/v1: `ready` and `serving` are true if absent, and `terminating` is false. */
function endpointOf(record: RawRecord): Endpoint {
  const conditions = recordOf(record['conditions']);
  return {
    node: shortTextOf(record['nodeName'], MAX_NAME_LENGTH) as NodeName | undefined,
    ready: conditions['ready'] !== false,
    serving: conditions['serving'] !== false,
    terminating: conditions['terminating'] === true,
  };
}

/**
 * Whether the labels exclude a Node from load balancing. As in Kubernetes' service controller, any value but false does, including
 * kubeadm's empty one. Tools such as kured can only change a label's value, and cannot remove it.
 */
export function isExcludedBy(labels: Readonly<Record<string, unknown>>): boolean {
  return Object.hasOwn(labels, EXCLUDE_LABEL) && !FALSE_VALUES.has(labels[EXCLUDE_LABEL]);
}

/** Parses a Node. Its addresses are filtered by type before they are truncated, so that irrelevant ones cannot displace needed ones. */
export function nodeItem(raw: unknown): Item<Node> | undefined {
  const object = recordOf(raw);
  const identity = identityOf(object, false);
  if (identity === undefined) return undefined;
  const status = recordOf(object['status']);
  const annotations = recordOf(recordOf(object['metadata'])['annotations']);
  const bootId = shortTextOf(recordOf(status['nodeInfo'])['bootID'], 64);
  const hasCalico = CALICO_ANNOTATIONS.some((name) => Object.hasOwn(annotations, name));
  const calicoIps = CALICO_ANNOTATIONS.flatMap(
    (name) => parseIp(shortTextOf(annotations[name], 64)?.split('/')[0] ?? '') ?? [],
  );
  const k3sNodeIpNic = k3sNodeIpNicOf(annotations);
  const podNetworks = podNetworksOf(recordOf(object['spec']));
  const labels = labelsOf(recordOf(object['metadata'])['labels']);
  const conditions = fullListOf(status['conditions']).map(recordOf);
  const isTrue = (type: string) =>
    conditions.some((entry) => entry['type'] === type && entry['status'] === 'True');
  return {
    key: identity.key,
    resourceVersion: identity.resourceVersion,
    value: {
      name: identity.name as NodeName,
      ...(labels === undefined ? {} : { labels }),
      isExcluded: isExcludedBy(recordOf(recordOf(object['metadata'])['labels'])),
      ...(recordOf(object['spec'])['unschedulable'] === true ? { isCordoned: true } : {}),
      ...(hasCalico ? { hasCalico } : {}),
      ...(calicoIps.length === 0 ? {} : { calicoIps }),
      ...(k3sNodeIpNic === undefined ? {} : { k3sNodeIpNic }),
      internalIps: addressesOf(status['addresses'], 'InternalIP'),
      externalIps: addressesOf(status['addresses'], 'ExternalIP'),
      ...(podNetworks.length === 0 ? {} : { podNetworks }),
      ready: isTrue('Ready'),
      ...(conditions.some(({ type }) => type === 'Ready') && !isTrue('Ready') ? { isNotReady: true } : {}),
      ...(bootId === undefined ? {} : { bootId }),
      networkUnavailable: isTrue('NetworkUnavailable'),
      isOutOfService: fullListOf(recordOf(object['spec'])['taints'])
        .map(recordOf)
        .some(({ key }) => key === OUT_OF_SERVICE_TAINT),
    },
  };
}

/** Parses a Node's spec.podCIDRs. The API server accepts at most one per IP family. */
function podNetworksOf(spec: RawRecord): readonly Prefix[] {
  return listOf(spec['podCIDRs'], 2).flatMap((text) => {
    const prefix = parsePrefix(shortTextOf(text, MAX_IP_LENGTH) ?? '');
    return prefix.ok ? [prefix.value] : [];
  });
}

function addressesOf(raw: unknown, type: 'InternalIP' | 'ExternalIP'): readonly Ip[] {
  return fullListOf(raw)
    .map(recordOf)
    .filter((address) => address['type'] === type)
    .slice(0, MAX_NODE_ADDRESSES)
    .flatMap((address) => {
      const ip = parseIp(shortTextOf(address['address'], MAX_IP_LENGTH) ?? '');
      return ip === undefined ? [] : [ip];
    });
}

export function uidOf(raw: unknown): string | undefined {
  return shortTextOf(recordOf(recordOf(raw)['metadata'])['uid'], 128);
}

type Identity = {
  readonly key: string;
  readonly namespace: string;
  readonly name: string;
  readonly resourceVersion: string;
};

/** Validates the name and namespace, because they become parts of URLs, file names and messages. */
function identityOf(object: RawRecord, namespaced: boolean): Identity | undefined {
  const metadata = recordOf(object['metadata']);
  const name = nameOf(metadata['name']);
  const namespace = namespaced ? nameOf(metadata['namespace']) : '';
  if (name === undefined || namespace === undefined) return undefined;
  return {
    key: namespaced ? `${namespace}/${name}` : name,
    namespace,
    name,
    resourceVersion: resourceVersionOf(metadata) ?? '',
  };
}

function nameOf(value: unknown): string | undefined {
  const name = shortTextOf(value, MAX_NAME_LENGTH);
  return name !== undefined && /^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$/.test(name) ? name : undefined;
}

/** Returns metadata.resourceVersion of an object or list, if it is safe to put into the next request's URL. */
export function resourceVersionOf(metadata: RawRecord): string | undefined {
  const text = shortTextOf(metadata['resourceVersion'], 64);
  return text !== undefined && /^[\w.:-]+$/.test(text) ? text : undefined;
}

export function serviceKey(namespace: string, name: string): ServiceKey {
  return `${namespace}/${name}` as ServiceKey;
}

function wordsOf<Word extends string>(raw: unknown, words: readonly Word[], limit: number): readonly Word[] {
  return listOf(raw, limit).flatMap((entry) => enumOf(entry, words) ?? []);
}
