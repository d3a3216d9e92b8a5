/** Reads what a Service requests from its annotations and spec: addresses, pools and IP families. */

import type { IpFamily, Service } from '../kube/types.ts';
import { misspeltAnnotation, unknownAnnotation } from '../lib/annotation-names.ts';
import { MAX_SERVICE_VIPS } from '../lib/annotation-parsers.ts';
import {
  ANNOTATIONS,
  type AnnotationText,
  annotationValue,
  annotationWarnings,
  findAnnotation,
  lengthError,
  parseAnnotation,
} from '../lib/annotations.ts';
import { CONVENTION, type Compat, DIALECTS, unsupportedAnnotations } from '../lib/compat.ts';
import { FAMILY_NAMES, type Family, familyOf, type Ip } from '../lib/ip.ts';
import type { Refusal } from './types.ts';

/** The specific addresses that a Service requests. `source` is the annotation or field that has them. */
export type AddressRequest =
  | { readonly kind: 'none' }
  | {
      readonly kind: 'exact';
      readonly source: string;
      readonly addresses: readonly Ip[];
      readonly isInitial?: true;
    }
  | { readonly kind: 'invalid'; readonly refusal: Refusal; readonly isInitial?: true };

/** The pools that a Service requests. `source` is the annotation that has them. */
export type PoolRequest = {
  readonly source: string;
  /** The pool names, in order of preference. */
  readonly names: readonly string[];
  /** Set if the annotation is too long, so that `names` is incomplete. */
  readonly lengthError?: string;
  readonly isInitial?: true;
};

const NO_ADDRESS_REQUEST: AddressRequest = { kind: 'none' };

/** The addresses and pools that a Service requests. A request marked `isInitial` applies only while the Service has no VIP. */
export type ServiceRequests = {
  readonly addressRequest: AddressRequest;
  readonly poolRequest: PoolRequest | undefined;
};

export function withoutInitialRequests({ addressRequest, poolRequest }: ServiceRequests): ServiceRequests {
  return {
    addressRequest:
      addressRequest.kind !== 'none' && addressRequest.isInitial ? NO_ADDRESS_REQUEST : addressRequest,
    poolRequest: poolRequest?.isInitial ? undefined : poolRequest,
  };
}

/** The IP families that a Service requests, in order of preference. */
export type FamilyRequest = {
  readonly families: readonly Family[];
  /** `all`: the Service gets a VIP of every family, or no VIP. `any`: it gets the families that are available. */
  readonly familyMode: 'all' | 'any';
};

const ADDRESS_FIELD = 'spec.loadBalancerIP';

/**
 * Returns the addresses that the Service requests. The first of these wins: `lbd.io/addresses`, the annotation of a load balancer in
 * `compat`, `spec.loadBalancerIP`, MetalLB's annotation, `spec.externalIPs`. A misspelt annotation makes the request invalid, so that
 * fixing the typo cannot change a VIP.
 */
export function requestedAddresses(
  service: Service,
  compat: Compat = [],
  isAssignable: (ip: Ip) => boolean = () => false,
): AddressRequest {
  const misspelt = misspeltAnnotation(service);
  if (misspelt !== undefined) return misspeltRequest(misspelt);
  const requested = requestedAddressText(service, compat);
  if (requested === undefined) return externalIpRequest(service, isAssignable);
  const { source, isAlias } = requested;
  // In kube-vip, 0.0.0.0 is not an address but a request for DHCP, which `dhcpRequest()` handles.
  if (isForDhcp(requested, compat)) return NO_ADDRESS_REQUEST;
  const parsed = parseAnnotation(service, ANNOTATIONS.addresses, requested);
  const initial = isAlias && { isInitial: isAlias };
  if (parsed.ok) return { kind: 'exact', source, addresses: parsed.value, ...initial };
  const reason = `${source}: ${parsed.error}`;
  return { kind: 'invalid', refusal: { code: 'address-invalid', reason }, ...initial };
}

function misspeltRequest(reason: string): AddressRequest {
  return { kind: 'invalid', refusal: { code: 'annotation-misspelt', reason } };
}

export function requestedAddressText(service: Service, compat: Compat): AnnotationText | undefined {
  const field = service.loadBalancerIp?.trim();
  const inSpec = field ? { source: ADDRESS_FIELD, text: field } : undefined;
  return (
    findAnnotation(service, ANNOTATIONS.addresses, compat) ??
    inSpec ??
    findAnnotation(service, ANNOTATIONS.addresses, CONVENTION)
  );
}

/** In kube-vip, a Service requests this address to get a VIP from DHCP. */
const KUBE_VIP_DHCP_ADDRESS = '0.0.0.0';

function isForDhcp({ text }: AnnotationText, compat: Compat): boolean {
  return compat.includes('kube-vip') && text === KUBE_VIP_DHCP_ADDRESS;
}

/** Translates kube-vip's request for a DHCP address into a request for lbd's DHCP pools. The list of pools may be empty. */
export function dhcpRequest(
  service: Service,
  compat: Compat,
  dhcpPools: () => readonly string[],
): PoolRequest | undefined {
  const requested = requestedAddressText(service, compat);
  if (requested === undefined || !isForDhcp(requested, compat)) return undefined;
  return { source: `${requested.source}: ${requested.text}`, names: dhcpPools(), isInitial: true };
}

/** Treats pool addresses in `spec.externalIPs` as requested, because Gateway controllers put them there. Ignores other IPs. */
function externalIpRequest(service: Service, isAssignable: (ip: Ip) => boolean): AddressRequest {
  if (service.externalIps === undefined) return NO_ADDRESS_REQUEST;
  const { families } = requestedFamilies(service);
  const wanted = service.externalIps.filter((ip) => families.includes(familyOf(ip)) && isAssignable(ip));
  const addresses = [...new Set(wanted)].slice(0, MAX_SERVICE_VIPS);
  return addresses.length === 0
    ? NO_ADDRESS_REQUEST
    : { kind: 'exact', source: 'spec.externalIPs', addresses, isInitial: true };
}

/** Returns the requested VIPs that need no sharing key: kube-vip and OpenELB share a VIP among all Services that request it. */
export function sharedWithoutKey(request: AddressRequest, compat: Compat = []): readonly Ip[] {
  if (request.kind !== 'exact') return NO_ADDRESSES;
  const isShared = compat.some(
    (project) =>
      DIALECTS[project].sharesRequestedVips &&
      [ADDRESS_FIELD, ...ANNOTATIONS.addresses.aliases[project]].some((name) => name === request.source),
  );
  return isShared ? request.addresses : NO_ADDRESSES;
}

const NO_ADDRESSES: readonly Ip[] = [];

export function requestedPools(service: Service, compat: Compat = []): PoolRequest | undefined {
  const found = findAnnotation(service, ANNOTATIONS.pool, compat);
  const names = annotationValue(service, ANNOTATIONS.pool, compat);
  if (found === undefined || names === undefined) return undefined;
  const tooLong = lengthError(service, ANNOTATIONS.pool, found);
  return {
    source: found.source,
    names,
    ...(tooLong !== undefined && { lengthError: tooLong }),
    ...(found.isAlias && { isInitial: true }),
  };
}

/**
 * Returns one warning about all annotations that have no effect. The Service still gets its VIP. Unsupported kube-vip annotations are
 * reported even without `compat`: a Service may still rely on them after it has moved to `lbd.io/egress`.
 */
export function ignoredAnnotationsWarning(
  service: Service,
  compat: Compat = [],
  ...otherWarnings: readonly (string | undefined)[]
): Refusal | undefined {
  const warnings = [
    ...annotationWarnings(service, compat),
    unknownAnnotation(service),
    unsupportedAnnotations(service.annotations),
    ...otherWarnings,
  ].filter((warning) => warning !== undefined);
  return warnings.length === 0 ? undefined : { code: 'annotation-ignored', reason: warnings.join('; ') };
}

/** Applies `ipFamilyPolicy` to `ipFamilies` (default: IPv4), which the API server has already limited to the cluster's families. */
export function requestedFamilies(service: Service): FamilyRequest {
  const families: Family[] = [];
  for (const name of service.ipFamilies) {
    const family = FAMILY_OF[name];
    if (!families.includes(family)) families.push(family);
  }
  if (families.length === 0) families.push('v4');
  if (service.ipFamilyPolicy === 'PreferDualStack') return { families, familyMode: 'any' };
  if (service.ipFamilyPolicy === 'SingleStack') return { families: families.slice(0, 1), familyMode: 'all' };
  if (families.length === 1) families.push(families[0] === 'v4' ? 'v6' : 'v4');
  return { families, familyMode: 'all' };
}

/** Names the IP family that a `PreferDualStack` Service with these VIPs lacks. That is no failure, so it gets no warning. */
export function missingFamilyNote(service: Service, vips: readonly Ip[]): string | undefined {
  if (service.ipFamilyPolicy !== 'PreferDualStack') return undefined;
  const missing = requestedFamilies(service).families.find(
    (family) => !vips.some((ip) => familyOf(ip) === family),
  );
  if (missing === undefined) return undefined;
  const name = FAMILY_NAMES[missing];
  return `it has no ${name} VIP: PreferDualStack adds one only if the same pool has a free ${name} address`;
}

const FAMILY_OF: Readonly<Record<IpFamily, Family>> = { IPv4: 'v4', IPv6: 'v6' };

/** Returns the pool names in `lbd.io/pool` as text. Pool annotations of other load balancers are left out: they never move a VIP. */
export function requestedPoolsText(service: Service): string {
  return requestedPools(service)?.names.join() ?? '';
}
