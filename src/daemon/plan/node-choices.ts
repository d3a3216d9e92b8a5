import type { PoolRules } from '../../config/types.ts';
import type { NodeChoice, NodeSelector } from '../../election/types.ts';
import { decidingServices } from '../../ipam/deciding-services.ts';
import type { Service } from '../../kube/types.ts';
import { ANNOTATIONS, type Annotation, annotationValue } from '../../lib/annotations.ts';
import { anyOfText, parseValidSelector } from '../../lib/label-selector.ts';
import { memoize } from '../../lib/memoize.ts';

/** Combines the node selectors of a pool with those of the Services that use a VIP. Pure. */

export type ChoosingPool = { readonly name: string; readonly rules?: PoolRules | undefined };

/** A selector as text: the annotation or key that it comes from, and its alternatives. */
type Written = readonly [source: string, anyOf: readonly string[]];

const CHOICES_REMEMBERED = 4_096;

/** Returns undefined if there are no selectors. Ignores an invalid annotation, for which the allocation emits a warning. */
export function nodeChoice(
  pool: ChoosingPool | undefined,
  services: readonly Service[] = [],
): NodeChoice | undefined {
  if (!services.some(choosesNodes)) return pool && poolChoice(pool);
  const counted = decidingServices(services);
  const annotated = (annotation: Annotation<readonly string[]>): readonly (readonly string[])[] =>
    counted.flatMap((service) => {
      const texts = annotationValue(service, annotation) ?? [];
      return texts.length > 0 ? [texts] : [];
    });
  const each = (source: string, texts: Iterable<string>) =>
    Array.from(texts, (text): Written => [source, [text]]);
  const [preferred = []] = annotated(ANNOTATIONS.preferNodes);
  return combine(
    pool,
    each(ANNOTATIONS.nodeSelector.name, new Set(annotated(ANNOTATIONS.nodeSelector).flat())),
    each(ANNOTATIONS.preferNodes.name, preferred),
  );
}

export function choosesNodes({ annotations }: Service): boolean {
  return Boolean(annotations[ANNOTATIONS.nodeSelector.name] || annotations[ANNOTATIONS.preferNodes.name]);
}

export function selectsNodes({ rules }: ChoosingPool): boolean {
  return (rules?.nodeSelector ?? rules?.preferNodes) !== undefined;
}

const ofPools = new WeakMap<ChoosingPool, NodeChoice | undefined>();

function poolChoice(pool: ChoosingPool): NodeChoice | undefined {
  if (!ofPools.has(pool)) ofPools.set(pool, combine(pool, [], []));
  return ofPools.get(pool);
}

/** A Service's preferred nodes rank before those of its pool. */
function combine(
  pool: ChoosingPool | undefined,
  required: readonly Written[],
  preferred: readonly Written[],
): NodeChoice | undefined {
  const { nodeSelector, preferNodes = [] } = pool?.rules ?? {};
  const ofPool = (key: string, anyOf: readonly string[]): Written => [`${key} of pool ${pool?.name}`, anyOf];
  const lists = [
    [...(nodeSelector === undefined ? [] : [ofPool('node_selector', nodeSelector)]), ...required],
    [...preferred, ...preferNodes.map((text) => ofPool('prefer_nodes', [text]))],
  ];
  return lists.flat().length === 0 ? undefined : compile(JSON.stringify(lists));
}

const compile = memoize(CHOICES_REMEMBERED, (key): NodeChoice => {
  const [required, preferred] = JSON.parse(key) as [Written[], Written[]];
  return {
    key,
    required: required.map((written) => nodeSelector(...written)),
    preferred: preferred.map((written) => nodeSelector(...written)),
    isOfService: [...required, ...preferred].some(([source]) => source.startsWith('lbd.io/')),
  };
});

export function nodeSelector(source: string, anyOf: readonly string[]): NodeSelector {
  return { name: `${anyOfText(anyOf)} (${source})`, anyOf: anyOf.map(parseValidSelector) };
}
