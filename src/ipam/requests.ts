import { ANNOTATIONS, type IpFamily, type Service } from '../kube/types.ts';
import {
  ADDRESS_FIELD,
  COMPAT_PROJECTS,
  type Compat,
  DIALECTS,
  FOREIGN_ANNOTATIONS,
  unsupportedAnnotations,
} from '../lib/compat.ts';
import { type Family, familyOf, type Ip, parseIp } from '../lib/ip.ts';
import { remembered } from '../lib/memoize.ts';
import { lookalikeIn } from '../lib/text/lookalikes.ts';
import { meantAddress } from '../lib/text/meant-address.ts';
import { nearest } from '../lib/text/suggest.ts';
import { requestedNodes } from './node-requests.ts';
import type { Refusal } from './types.ts';

/** The addresses that a Service asks for by name, and where it does so. */
export type AddressRequest =
  | { readonly kind: 'none' }
  | {
      readonly kind: 'exact';
      readonly source: string;
      readonly addresses: readonly Ip[];
      readonly isInitial?: true;
    }
  | { readonly kind: 'invalid'; readonly refusal: Refusal; readonly isInitial?: true };

/** The pools that a Service names, and where it does so. */
export type PoolRequest = {
  readonly source: string;
  /** In the order in which the Service names them. */
  readonly names: readonly string[];
  readonly isInitial?: true;
};

const NOTHING_ASKED: AddressRequest = { kind: 'none' };

/** What a Service asks for. `isInitial` marks what counts only while it has no address, and so never moves one. */
export type ServiceRequests = {
  readonly request: AddressRequest;
  /** Undefined: it names none. */
  readonly wantedPools: PoolRequest | undefined;
};

/** What counts for a Service that has addresses already. */
export function lastingRequests({ request, wantedPools }: ServiceRequests): ServiceRequests {
  return {
    request: request.kind !== 'none' && request.isInitial ? NOTHING_ASKED : request,
    wantedPools: wantedPools?.isInitial ? undefined : wantedPools,
  };
}

/** The families that a Service asks for, in order of preference. */
export type FamilyRequest = {
  readonly families: readonly Family[];
  /** `all`: the Service gets addresses of all families or none. `any`: it gets those that are available. */
  readonly need: 'all' | 'any';
};

/** Addresses of one Service. Overflow: further entries of its status are removed. */
export const MOST_ADDRESSES = 16;

type RequestedValue = { readonly source: string; readonly text: string; readonly isInitial?: true };

/** The annotation of lbd, or else the first one of `compat` that is set, which means the same. */
function requestedValue(
  service: Service,
  what: Exclude<keyof typeof ANNOTATIONS, 'spread' | 'nodeSelector' | 'preferNodes'>,
  compat: Compat,
): RequestedValue | undefined {
  const own = annotationOf(service, ANNOTATIONS[what]);
  if (own !== undefined) return { source: ANNOTATIONS[what], text: own };
  for (const source of compat.flatMap((project) => DIALECTS[project][what] ?? [])) {
    const text = annotationOf(service, source);
    if (text !== undefined) return { source, text, isInitial: true };
  }
  return undefined;
}

/**
 * The value of `lbd.io/addresses`, that of an annotation of `compat`, `spec.loadBalancerIP`, or else the addresses of pools in
 * `spec.externalIPs`. A misspelt annotation makes the request invalid: lbd cannot know what the user wants, and an address given
 * now might have to change later. `isOfPool` tells whether a pool gives the address to Services.
 */
export function requestedAddresses(
  service: Service,
  compat: Compat = [],
  isOfPool: (ip: Ip) => boolean = () => false,
): AddressRequest {
  const misspelt = misspeltAnnotation(service);
  if (misspelt !== undefined) return { kind: 'invalid', refusal: misspelt };
  const requested = requestedAddressText(service, compat);
  if (requested === undefined) return externalIpRequest(service, isOfPool);
  const { source, text, isInitial } = requested;
  // `dhcpRequest()` has the pools for it.
  if (isForDhcp(requested, compat)) return NOTHING_ASKED;
  const request = parseAddresses(source, text);
  return isInitial ? { ...request, isInitial } : request;
}

function requestedAddressText(service: Service, compat: Compat): RequestedValue | undefined {
  const field = service.loadBalancerIp?.trim();
  const inSpec = field ? { source: ADDRESS_FIELD, text: field } : undefined;
  return requestedValue(service, 'addresses', compat) ?? inSpec;
}

/** How Services ask kube-vip for an address from DHCP. */
const DHCP_OF_KUBE_VIP = '0.0.0.0';

function isForDhcp({ text }: RequestedValue, compat: Compat): boolean {
  return compat.includes('kube-vip') && text === DHCP_OF_KUBE_VIP;
}

/** The pools of a Service that asks for an address from DHCP: `dhcpPools`, or none where there are none. */
export function dhcpRequest(
  service: Service,
  compat: Compat,
  dhcpPools: () => readonly string[],
): PoolRequest | undefined {
  const requested = requestedAddressText(service, compat);
  if (requested === undefined || !isForDhcp(requested, compat)) return undefined;
  return { source: `${requested.source}: ${requested.text}`, names: dhcpPools(), isInitial: true };
}

/** Gateway controllers write the addresses that a Gateway asks for there. Others may be those of nodes, which lbd does not give. */
function externalIpRequest(service: Service, isOfPool: (ip: Ip) => boolean): AddressRequest {
  if (service.externalIps === undefined) return NOTHING_ASKED;
  const { families } = requestedFamilies(service);
  const wanted = service.externalIps.filter((ip) => families.includes(familyOf(ip)) && isOfPool(ip));
  const addresses = [...new Set(wanted)].slice(0, MOST_ADDRESSES);
  return addresses.length === 0
    ? NOTHING_ASKED
    : { kind: 'exact', source: 'spec.externalIPs', addresses, isInitial: true };
}

/** The addresses that the Service shares, without a key, with others that name them in the same way. */
export function sharedByName(request: AddressRequest, compat: Compat = []): readonly Ip[] {
  if (request.kind !== 'exact') return NO_ADDRESSES;
  const isShared = compat.some((project) => DIALECTS[project].sharesBy?.includes(request.source));
  return isShared ? request.addresses : NO_ADDRESSES;
}

const NO_ADDRESSES: readonly Ip[] = [];

function parseAddresses(source: string, text: string): AskedAddresses {
  const addresses: Ip[] = [];
  const parts = partsOf(text);
  for (const part of parts.length === 0 ? [text] : parts) {
    const ip = parseIp(part);
    if (ip === undefined) {
      const got = `${source}: expected IP addresses separated by commas, got ${quote(part)}`;
      return invalid(`${got}${addressHint(part)}`);
    }
    if (!addresses.includes(ip)) addresses.push(ip);
    if (addresses.length > MOST_ADDRESSES) {
      return invalid(`${source}: expected at most ${MOST_ADDRESSES} addresses, got more`);
    }
  }
  return { kind: 'exact', source, addresses };
}

/** What is wrong with a text that should be an address, if lbd can tell. */
function addressHint(text: string): string {
  const lookalike = lookalikeIn(text);
  if (lookalike !== undefined) return `; ${lookalike}`;
  const meant = meantAddress(text.replaceAll(/^["']|["']$/g, ''));
  return meant !== undefined && parseIp(meant) !== undefined ? `; did you mean ${meant}?` : '';
}

/** The parts of a list with commas, also with one at its end. */
function partsOf(text: string): readonly string[] {
  return text
    .split(',')
    .map((part) => part.trim())
    .filter((part) => part !== '');
}

type AskedAddresses = Exclude<AddressRequest, { kind: 'none' }>;

function invalid(reason: string): AskedAddresses {
  return { kind: 'invalid', refusal: { code: 'address-invalid', reason } };
}

/** The pools that the Service names, or undefined. */
export function requestedPools(service: Service, compat: Compat = []): PoolRequest | undefined {
  const requested = requestedValue(service, 'pool', compat);
  if (requested === undefined) return undefined;
  const { text, ...origin } = requested;
  const names = partsOf(text);
  return names.length === 0 ? undefined : { ...origin, names };
}

/** Whether the Service wants an address of each entry of its pool; undefined: as the pool says. */
export function requestedMulti(service: Service, compat: Compat = []): boolean | undefined {
  return booleanOf(requestedValue(service, 'multi', compat)?.text);
}

/** Whether hosts serve the connections to the Service's local addresses together; undefined: as pool and [local] say. */
export function requestedSpread(service: Service): boolean | undefined {
  return booleanOf(annotationOf(service, ANNOTATIONS.spread));
}

/** Whether the pods of the Service leave the cluster with its address. */
export function requestedEgress(service: Service, compat: Compat = []): boolean {
  return (
    service.type === 'LoadBalancer' && booleanOf(requestedValue(service, 'egress', compat)?.text) === true
  );
}

function booleanOf(text: string | undefined): boolean | undefined {
  const word = text?.toLowerCase();
  return word === 'true' || word === 'false' ? word === 'true' : undefined;
}

/** The Service's sharing key, or undefined when it shares with nobody. */
export function sharingKey(service: Service, compat: Compat = []): string | undefined {
  return requestedValue(service, 'sharingKey', compat)?.text;
}

const KNOWN_ANNOTATIONS: readonly string[] = Object.values(ANNOTATIONS);
const READ_ANNOTATIONS: ReadonlySet<string> = new Set([...KNOWN_ANNOTATIONS, ...FOREIGN_ANNOTATIONS]);

/** Names whose comparison lbd remembers. Overflow: it compares them again. */
const COMPARED_REMEMBERED = 4_096;

/** The annotation that lbd knows and whose name is nearly this one. */
const meantAnnotation = remembered(COMPARED_REMEMBERED, (name) => {
  const meant = nearest(afterPrefix(name), KNOWN_ANNOTATIONS.map(afterPrefix));
  return KNOWN_ANNOTATIONS.find((each) => afterPrefix(each) === meant);
});

/** An annotation whose name is nearly one that lbd knows. */
function misspeltAnnotation(service: Service): Refusal | undefined {
  for (const name of unknownAnnotations(service)) {
    const known = meantAnnotation(name);
    if (known === undefined) continue;
    const reason = `unknown annotation ${quote(name)}: did you mean ${known}?`;
    return { code: 'annotation-misspelt', reason };
  }
  return undefined;
}

/** An annotation that has no effect although it is for lbd or for the load balancer that it replaces. The Service gets its address all the same. */
export function ignoredAnnotation(service: Service, compat: Compat = []): Refusal | undefined {
  const multi = annotationOf(service, ANNOTATIONS.multi);
  if (multi !== undefined && requestedMulti(service) === undefined) {
    const reason = `${ANNOTATIONS.multi}: expected "true" or "false", got ${quote(multi)}; lbd ignores it`;
    return { code: 'annotation-ignored', reason };
  }
  const spread = annotationOf(service, ANNOTATIONS.spread);
  if (spread !== undefined && requestedSpread(service) === undefined) {
    const reason = `${ANNOTATIONS.spread}: expected "true" or "false", got ${quote(spread)}; lbd ignores it`;
    return { code: 'annotation-ignored', reason };
  }
  for (const name of [ANNOTATIONS.nodeSelector, ANNOTATIONS.preferNodes]) {
    const selectors = requestedNodes(service, name);
    if (selectors.ok) continue;
    const reason = `${name}: ${selectors.error}, got ${quote(annotationOf(service, name) ?? '')}; lbd ignores it`;
    return { code: 'annotation-ignored', reason };
  }
  const [name] = unknownAnnotations(service);
  if (name === undefined) return foreignAddresses(service, compat) ?? unsupported(service);
  const reason = `lbd ignores the unknown annotation ${quote(name)}; the known ones are ${KNOWN_ANNOTATIONS.join(', ')}`;
  return { code: 'annotation-ignored', reason };
}

/** Also without `compat`: a Service that has moved to `lbd.io/egress` may still rely on them. */
function unsupported({ annotations }: Service): Refusal | undefined {
  const reason = unsupportedAnnotations(annotations);
  return reason === undefined ? undefined : { code: 'annotation-ignored', reason };
}

/** Another load balancer's annotation with addresses that the Service does not have, while `compat` lacks that project. */
function foreignAddresses(service: Service, compat: Compat): Refusal | undefined {
  if (service.loadBalancerIp || requestedValue(service, 'addresses', compat) !== undefined) return undefined;
  for (const project of COMPAT_PROJECTS) {
    const requested = requestedValue(service, 'addresses', [project]);
    const request = requested && parseAddresses(requested.source, requested.text);
    if (request?.kind !== 'exact') continue;
    const { source, addresses } = request;
    if (addresses.every((address) => service.ingress.some(({ ip }) => ip === address))) continue;
    const remedy = `use ${ANNOTATIONS.addresses}, or set compat = ["${project}"] in [kubernetes]`;
    const reason = `lbd ignores ${source}, which requests ${addresses.join(', ')}: ${remedy}`;
    return { code: 'annotation-ignored', reason };
  }
  return undefined;
}

function unknownAnnotations({ annotations }: Service): readonly string[] {
  return Object.keys(annotations).filter((name) => !READ_ANNOTATIONS.has(name));
}

function afterPrefix(name: string): string {
  return name.slice(name.indexOf('/') + 1);
}

function annotationOf(service: Service, name: string): string | undefined {
  const value = Object.hasOwn(service.annotations, name) ? service.annotations[name]?.trim() : undefined;
  return value === '' ? undefined : value;
}

/**
 * `spec.ipFamilies` under `spec.ipFamilyPolicy`. The API server lists only families that the cluster has, so a Service with
 * PreferDualStack in a single-stack cluster asks for one family. A Service without `ipFamilies` asks for IPv4.
 */
export function requestedFamilies(service: Service): FamilyRequest {
  const families: Family[] = [];
  for (const name of service.ipFamilies) {
    const family = FAMILY_OF[name];
    if (!families.includes(family)) families.push(family);
  }
  if (families.length === 0) families.push('v4');
  if (service.ipFamilyPolicy === 'PreferDualStack') return { families, need: 'any' };
  if (service.ipFamilyPolicy === 'SingleStack') return { families: families.slice(0, 1), need: 'all' };
  if (families.length === 1) families.push(families[0] === 'v4' ? 'v6' : 'v4');
  return { families, need: 'all' };
}

const FAMILY_OF: Readonly<Record<IpFamily, Family>> = { IPv4: 'v4', IPv6: 'v6' };

const QUOTED_LENGTH = 64;

/** Quotes a user's text for a message: shortened, and with control characters escaped for the terminal. */
export function quote(text: string): string {
  return text.length > QUOTED_LENGTH
    ? `${JSON.stringify(text.slice(0, QUOTED_LENGTH))}…`
    : JSON.stringify(text);
}
