/** Says which annotations of other load balancers have no effect on a Service. One that asks for what the Service has is not reported. */

import type { Service } from '../kube/types.ts';
import { mixedSpellings } from '../lib/annotation-names.ts';
import {
  ALL_ANNOTATIONS,
  ANNOTATIONS,
  type Annotation,
  annotationValue,
  findAnnotation,
} from '../lib/annotations.ts';
import {
  COMPAT_PROJECTS,
  type Compat,
  ignoringAnnotation,
  type ServedClasses,
  withConvention,
} from '../lib/compat.ts';
import { listNames } from '../lib/text/list-names.ts';
import { quote } from '../lib/text/quote.ts';
import { isInPool, type LocatedVip, locate, type Pools } from './pools.ts';
import { type AddressRequest, requestedAddressText } from './requests.ts';

const MAX_NAMED = 4;

export type AnnotatedRequester = {
  readonly service: Service;
  readonly servedClasses: ServedClasses;
  readonly pools: Pools;
  readonly addressRequest: AddressRequest;
  readonly sharingKey: string | undefined;
};

/** Returns the warnings for a Service that has `vips` after this allocation. */
export function foreignAnnotationWarnings(
  requester: AnnotatedRequester,
  vips: readonly LocatedVip[],
): readonly string[] {
  const { service, servedClasses } = requester;
  if (Object.keys(service.annotations).length === 0) return [];
  const { compat = [] } = servedClasses;
  const warnings = COMPAT_PROJECTS.filter((project) => !compat.includes(project)).flatMap((project) => {
    const setCompat = `set compat = ["${project}"] in [kubernetes]`;
    const aliasWarnings = ALL_ANNOTATIONS.flatMap((annotation) => {
      const source = findAnnotation(service, annotation, [project])?.source;
      if (source === undefined || findAnnotation(service, annotation, compat) !== undefined) return [];
      if (source === sourceInEffect(service, annotation, compat)) return [];
      const wish = unmetWish(requester, annotation, [project], vips);
      if (wish === undefined) return [];
      return `lbd ignores ${source}${wish}: use ${annotation.name}, or ${setCompat}`;
    });
    const optOut = ignoringAnnotation(service, { ...servedClasses, compat: [project] });
    return optOut === undefined ? aliasWarnings : [...aliasWarnings, `lbd ignores ${optOut}: ${setCompat}`];
  });
  return [...warnings, ...mixedSpellings(service)];
}

/** The name under which lbd reads the annotation, or the field that overrides it. */
function sourceInEffect(
  service: Service,
  annotation: Annotation<unknown>,
  compat: Compat,
): string | undefined {
  if (annotation === ANNOTATIONS.addresses) return requestedAddressText(service, compat)?.source;
  return findAnnotation(service, annotation, withConvention(compat))?.source;
}

/** Returns the words that follow the annotation's name, which may be none. Undefined if the Service lacks nothing that it asks for. */
function unmetWish(
  { service, pools, addressRequest, sharingKey }: AnnotatedRequester,
  annotation: Annotation<unknown>,
  project: Compat,
  vips: readonly LocatedVip[],
): string | undefined {
  if (annotation === ANNOTATIONS.addresses) {
    const addresses = annotationValue(service, ANNOTATIONS.addresses, project);
    if (addresses === undefined) return ', which is not a list of IP addresses';
    const granted = [
      ...vips.map(({ ip }) => ip),
      ...(addressRequest.kind === 'exact' ? addressRequest.addresses : []),
    ];
    const missing = addresses.filter((ip) => !granted.includes(ip));
    if (missing.length === 0) return undefined;
    const cause = missing.some((ip) => isInPool(locate(pools, ip))) ? '' : ' (not in any pool)';
    return `, which requests ${listNames(missing, MAX_NAMED)}${cause}`;
  }
  if (annotation === ANNOTATIONS.pool) {
    const names = annotationValue(service, ANNOTATIONS.pool, project);
    if (names === undefined) return ', which names no pool';
    const isOverridden = findAnnotation(service, ANNOTATIONS.addresses) !== undefined;
    if (isOverridden || vips.some((vip) => isInPool(vip) && names.includes(vip.range.pool.name)))
      return undefined;
    const cause = names.some((name) => pools.byName.has(name)) ? '' : ' (no such pool)';
    return `, which requests pool ${listNames(names.map(quote), MAX_NAMED)}${cause}`;
  }
  // A sharing key is a secret, so the warning has no value.
  const inEffect = annotation === ANNOTATIONS.sharingKey ? sharingKey : false;
  return annotationValue(service, annotation, project) === inEffect ? undefined : '';
}
