/**
 * Requests that apply only to a Service's first allocation: other load balancers' annotations, and `spec.externalIPs`. They never move a
 * VIP (safety rule 6). Users of those load balancers expect that an edit does, so the Service reports a request that it does not match.
 */

import { ANNOTATIONS } from '../lib/annotations.ts';
import { type Ip, parseIp } from '../lib/ip.ts';
import { listNames } from '../lib/text/list-names.ts';
import { quote } from '../lib/text/quote.ts';
import { type AnnotatedRequester, foreignAnnotationWarnings } from './foreign-annotations.ts';
import { isInPool, type LocatedVip, locate } from './pools.ts';
import { type ServiceRequests, withoutInitialRequests } from './requests.ts';
import type { Refusal } from './types.ts';

const MAX_NAMED = 4;

type Requester = ServiceRequests &
  AnnotatedRequester & {
    readonly sharedWithoutKey: readonly Ip[];
    readonly warning: Refusal | undefined;
  };

/** Returns the warning about ignored annotations for a Service that has `vips` after this allocation. */
export function warningWith(requester: Requester, vips: readonly LocatedVip[]): Refusal | undefined {
  const { warning } = requester;
  const reasons = [whyIgnored(requester, vips) ?? [], foreignAnnotationWarnings(requester, vips)].flat();
  if (reasons.length === 0) return warning;
  return { code: 'annotation-ignored', reason: [warning?.reason ?? [], reasons].flat().join('; ') };
}

/** Adds the annotation that makes a Service wait to `reason`. A chart may have written it without the user's knowledge. */
export function namingInitialRequest(
  reason: string,
  { addressRequest, poolRequest }: ServiceRequests,
): string {
  if (addressRequest.kind === 'invalid') return reason;
  const request = addressRequest.kind === 'exact' ? addressRequest : poolRequest;
  if (!request?.isInitial || reason.includes(request.source)) return reason;
  return `${reason}; ${request.source} allows no other pool`;
}

function whyIgnored(requests: Requester, vips: readonly LocatedVip[]): string | undefined {
  // A request that stays in effect, such as lbd's own annotation, is the user's choice. It overrides any that contradicts it.
  const inEffect = withoutInitialRequests(requests);
  if (inEffect.addressRequest.kind !== 'none') return undefined;
  const { addressRequest, poolRequest, service, pools } = requests;
  const isInChosenPool = (ip: Ip): boolean =>
    inEffect.poolRequest?.names.some((name) => name === locate(pools, ip).range?.pool.name) ?? true;
  const tooLate = (source: string, wanted: string, annotation: string): string =>
    `${source} requests ${wanted}, but applies only to the first allocation: to change the VIP, set ${annotation} or run "lbctl reassign ${service.key}"`;
  // With lbd's annotation, requesting the same address is no longer enough to share it.
  const needsKey = requests.sharingKey === undefined && requests.sharedWithoutKey.length > 0;
  const addressAnnotation = `${ANNOTATIONS.addresses.name}${needsKey ? ` (and ${ANNOTATIONS.sharingKey.name} to share it)` : ''}`;
  if (addressRequest.kind === 'invalid')
    return `${addressRequest.refusal.reason}; that annotation applies only to the first allocation: to change the VIP, set ${addressAnnotation}`;
  if (addressRequest.kind === 'exact') {
    const missing = addressRequest.addresses.filter(
      (ip) => isInChosenPool(ip) && !vips.some((vip) => vip.ip === ip),
    );
    if (missing.length === 0) return whyFieldIgnored(service, addressRequest.source, vips);
    return tooLate(addressRequest.source, listNames(missing, MAX_NAMED), addressAnnotation);
  }
  if (!poolRequest?.isInitial) return undefined;
  const { source, names } = poolRequest;
  // A VIP outside all pools may have come from the requested pool. One match is enough, because `--keep-old` leaves the old VIP.
  if (vips.some((vip) => !isInPool(vip) || names.includes(vip.range.pool.name))) return undefined;
  const wanted = names.length === 0 ? 'a DHCP pool' : `pool ${listNames(names.map(quote), MAX_NAMED)}`;
  return tooLate(source, wanted, ANNOTATIONS.pool.name);
}

/** kube-vip's cloud provider sets both its annotation and the field, and a user may later edit only the field. */
function whyFieldIgnored(
  { loadBalancerIp = '' }: Requester['service'],
  annotation: string,
  vips: readonly LocatedVip[],
): string | undefined {
  const ip = parseIp(loadBalancerIp.trim());
  if (ip === undefined || vips.some((vip) => vip.ip === ip)) return undefined;
  return `spec.loadBalancerIP requests ${ip}, but ${annotation} overrides it: to change the VIP, remove that annotation`;
}
