/** Defines the Service annotations that lbd supports. Parsing, validation and "did you mean" hints all derive from this table. */

import {
  parseAddresses,
  parseBoolean,
  parsePoolNames,
  parseSelector,
  parseSelectors,
} from './annotation-parsers.ts';
import { type Compat, FOREIGN_ANNOTATIONS, HOST_NAME_ANNOTATIONS } from './compat.ts';
import { memoize } from './memoize.ts';
import { ok, type Result } from './result.ts';
import { quote } from './text/quote.ts';
import { closestMatch } from './text/suggest.ts';

export type Annotation<Value> = {
  readonly name: `lbd.io/${string}`;
  readonly parse: (text: string) => Result<Value, string>;
  /** Other load balancers' names for the annotation, newest first. lbd reads them if `kubernetes.compat` lists that load balancer. */
  readonly aliases?: Readonly<Partial<Record<Compat[number], readonly string[]>>>;
  /** If true, a Service with an invalid value gets no VIPs allocated. By default, lbd ignores an invalid value and warns. */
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
  nodeSelector: { name: 'lbd.io/node-selector', parse: parseSelector },
  /** Ranks the nodes that may serve the Service's VIPs, most preferred first. */
  preferNodes: { name: 'lbd.io/prefer-nodes', parse: parseSelectors },
} as const satisfies Record<string, Annotation<unknown>>;

const ALL_ANNOTATIONS: readonly Annotation<unknown>[] = Object.values(ANNOTATIONS);
const LBD_NAMES = ALL_ANNOTATIONS.map(({ name }) => name);

/** All annotation names that lbd reads. Every alias is included, so lbd need not list the Services again when `compat` changes. */
export const KNOWN_ANNOTATION_NAMES: ReadonlySet<string> = new Set([
  ...LBD_NAMES,
  ...ALL_ANNOTATIONS.flatMap(({ aliases = {} }) => Object.values(aliases).flat()),
  ...FOREIGN_ANNOTATIONS,
  ...HOST_NAME_ANNOTATIONS,
]);

type AnnotatedObject = { readonly annotations: Readonly<Record<string, string>> };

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

/** Returns a warning for each invalid value that lbd ignores, and for the first unknown `lbd.io/` annotation. */
export function annotationWarnings(service: AnnotatedObject, compat?: Compat): readonly string[] {
  const warnings = ALL_ANNOTATIONS.flatMap((annotation) => {
    const found = annotation.blocksIfInvalid ? undefined : findAnnotation(service, annotation, compat);
    const parsed = found && annotation.parse(found.text);
    return parsed?.ok === false ? [`${found?.source}: ${parsed.error}; lbd ignores it`] : [];
  });
  const [unknown] = unknownNames(service);
  if (unknown !== undefined)
    warnings.push(
      `lbd ignores the unknown annotation ${quote(unknown)}; the known ones are ${LBD_NAMES.join(', ')}`,
    );
  return warnings;
}

/** Returns a "did you mean" message if the Service has an unknown annotation whose name is close to one of lbd's. */
export function misspeltAnnotation(service: AnnotatedObject): string | undefined {
  for (const name of unknownNames(service)) {
    const suggestion = suggestName(name);
    if (suggestion !== undefined) return `unknown annotation ${quote(name)}: did you mean ${suggestion}?`;
  }
  return undefined;
}

const SUGGESTION_CACHE_SIZE = 4_096;

const suggestName = memoize(SUGGESTION_CACHE_SIZE, (name) => {
  const closest = closestMatch(withoutPrefix(name), LBD_NAMES.map(withoutPrefix));
  return LBD_NAMES.find((each) => withoutPrefix(each) === closest);
});

function unknownNames({ annotations }: AnnotatedObject): readonly string[] {
  return Object.keys(annotations).filter((name) => !KNOWN_ANNOTATION_NAMES.has(name));
}

function withoutPrefix(name: string): string {
  return name.slice(name.indexOf('/') + 1);
}
