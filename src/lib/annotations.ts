/** Defines the Service annotations that lbd supports. Parsing, validation and "did you mean" hints all derive from this table. */

import {
  MAX_SELECTOR_LENGTH,
  parseAddresses,
  parseBoolean,
  parsePoolNames,
  parseSelector,
  parseSelectors,
} from './annotation-parsers.ts';
import { type Compat, FOREIGN_ANNOTATIONS, HOST_NAME_ANNOTATIONS } from './compat.ts';
import { fail, ok, type Result } from './result.ts';

/** lbd stores only this much of an annotation's value. */
export const MAX_ANNOTATION_LENGTH = 1_024;

export type Annotation<Value> = {
  readonly name: `lbd.io/${string}`;
  readonly parse: (text: string) => Result<Value, string>;
  /** The length limit of `parse`, if it is below `MAX_ANNOTATION_LENGTH`. */
  readonly maxLength?: number;
  /** Other load balancers' names for the annotation, newest first. lbd reads them if `kubernetes.compat` lists that load balancer. */
  readonly aliases?: Readonly<Partial<Record<Compat[number], readonly string[]>>>;
  /** If true, an invalid value blocks every allocation for the Service. By default it blocks only the first, and is then a warning. */
  readonly blocksIfInvalid?: true;
};

export const ANNOTATIONS = {
  /** The pools from which the Service may get its VIPs. */
  pool: {
    name: 'lbd.io/pool',
    parse: parsePoolNames,
    aliases: {
      metallb: ['metallb.io/address-pool', 'metallb.universe.tf/address-pool'],
      purelb: ['purelb.io/service-group'],
      openelb: ['eip.openelb.kubesphere.io/v1alpha2'],
    },
  },
  /** The specific VIPs that the Service requests. */
  addresses: {
    name: 'lbd.io/addresses',
    parse: parseAddresses,
    blocksIfInvalid: true,
    aliases: {
      metallb: ['metallb.io/loadBalancerIPs', 'metallb.universe.tf/loadBalancerIPs'],
      purelb: ['purelb.io/addresses'],
      openelb: ['eip.openelb.kubesphere.io/v1alpha1'],
      'kube-vip': ['kube-vip.io/loadbalancerIPs'],
      cilium: ['lbipam.cilium.io/ips', 'io.cilium/lb-ipam-ips'],
    },
  },
  /** Whether the Service gets a VIP from each range of its pool. Overrides the pool's `multi`. */
  multi: { name: 'lbd.io/multi', parse: parseBoolean, aliases: { purelb: ['purelb.io/multi-pool'] } },
  /** Services with the same key may share a VIP if their ports do not overlap. */
  sharingKey: {
    name: 'lbd.io/sharing-key',
    parse: ok<string>,
    aliases: {
      metallb: ['metallb.io/allow-shared-ip', 'metallb.universe.tf/allow-shared-ip'],
      purelb: ['purelb.io/allow-shared-ip'],
      cilium: ['lbipam.cilium.io/sharing-key', 'io.cilium/lb-ipam-sharing-key'],
    },
  },
  /** Whether the Service's layer 2 VIPs are active-active. Overrides `spread` of the pool and of `[local]`. */
  spread: { name: 'lbd.io/spread', parse: parseBoolean },
  /** Whether the Service's pods use its VIP as their egress IP. */
  egress: { name: 'lbd.io/egress', parse: parseBoolean, aliases: { 'kube-vip': ['kube-vip.io/egress'] } },
  /** Restricts the nodes that may serve the Service's VIPs, in addition to the pool's `node_selector`. */
  nodeSelector: { name: 'lbd.io/node-selector', parse: parseSelector, maxLength: MAX_SELECTOR_LENGTH },
  /** Ranks the nodes that may serve the Service's VIPs, most preferred first. */
  preferNodes: { name: 'lbd.io/prefer-nodes', parse: parseSelectors, maxLength: MAX_SELECTOR_LENGTH },
} as const satisfies Record<string, Annotation<unknown>>;

export const ALL_ANNOTATIONS: readonly Annotation<unknown>[] = Object.values(ANNOTATIONS);
export const ANNOTATION_NAMES = ALL_ANNOTATIONS.map(({ name }) => name);

/** All annotation names that lbd reads. Every alias is included, so lbd need not list the Services again when `compat` changes. */
export const KNOWN_ANNOTATION_NAMES: ReadonlySet<string> = new Set([
  ...ANNOTATION_NAMES,
  ...ALL_ANNOTATIONS.flatMap(({ aliases = {} }) => Object.values(aliases).flat()),
  ...FOREIGN_ANNOTATIONS,
  ...HOST_NAME_ANNOTATIONS,
]);

type AnnotatedObject = {
  readonly annotations: Readonly<Record<string, string>>;
  readonly annotationLengths?: Readonly<Record<string, number>>;
};

/** An annotation's unparsed value on a Service. `source` is the name that the Service uses: lbd's own, or another load balancer's. */
export type AnnotationText = { readonly source: string; readonly text: string; readonly isAlias?: true };

/** Finds an annotation on a Service under lbd's name, or else under an alias in the order of `compat`. Blank values are skipped. */
export function findAnnotation(
  { annotations }: AnnotatedObject,
  { name, aliases }: Annotation<unknown>,
  compat: Compat = [],
): AnnotationText | undefined {
  const textOf = (key: string) => (Object.hasOwn(annotations, key) ? annotations[key]?.trim() : undefined);
  const text = textOf(name);
  if (text) return { source: name, text };
  for (const project of compat)
    for (const source of aliases?.[project] ?? []) {
      const aliasText = textOf(source);
      if (aliasText) return { source, text: aliasText, isAlias: true };
    }
  return undefined;
}

/** Returns the parsed value, or undefined if the annotation is absent or invalid. */
export function annotationValue<Value>(
  service: AnnotatedObject,
  annotation: Annotation<Value>,
  compat?: Compat,
): Value | undefined {
  const found = findAnnotation(service, annotation, compat);
  const parsed = found && annotation.parse(found.text);
  return parsed?.ok ? parsed.value : undefined;
}

/** Parses an annotation that `findAnnotation()` returned. The error for a truncated value gives its length, which is the real cause. */
export function parseAnnotation<Value>(
  service: AnnotatedObject,
  annotation: Annotation<Value>,
  found: AnnotationText,
): Result<Value, string> {
  const parsed = annotation.parse(found.text);
  return parsed.ok ? parsed : fail(lengthError(service, annotation, found) ?? parsed.error);
}

/** Returns an error with the annotation's length and limit, if lbd has truncated its value. */
export function lengthError(
  { annotationLengths }: AnnotatedObject,
  { maxLength = MAX_ANNOTATION_LENGTH }: Annotation<unknown>,
  { source }: AnnotationText,
): string | undefined {
  const length = annotationLengths?.[source];
  return length === undefined ? undefined : `expected at most ${maxLength} characters, got ${length}`;
}

/**
 * Returns the error of the first invalid value. Another load balancer may accept more under its names, so of those only the pool
 * counts: without it, the Service would get a VIP from any pool.
 */
export function annotationError(service: AnnotatedObject, compat?: Compat): string | undefined {
  for (const annotation of ALL_ANNOTATIONS) {
    const projects = annotation === ANNOTATIONS.pool ? compat : undefined;
    const found = annotation.blocksIfInvalid ? undefined : findAnnotation(service, annotation, projects);
    const parsed = found && parseAnnotation(service, annotation, found);
    if (found && parsed?.ok === false) return `${found.source}: ${parsed.error}`;
  }
  return undefined;
}

/** Returns a warning for each value that lbd ignores, in whole or in part. */
export function annotationWarnings(service: AnnotatedObject, compat?: Compat): readonly string[] {
  return ALL_ANNOTATIONS.flatMap((annotation) => {
    const found = annotation.blocksIfInvalid ? undefined : findAnnotation(service, annotation, compat);
    if (found === undefined) return [];
    const parsed = parseAnnotation(service, annotation, found);
    if (!parsed.ok) return `${found.source}: ${parsed.error}; lbd ignores it`;
    const tooLong = lengthError(service, annotation, found);
    return tooLong === undefined ? [] : `${found.source}: ${tooLong}; lbd ignores the rest`;
  });
}
