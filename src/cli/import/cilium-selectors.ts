import type { Fields } from './leftovers.ts';
import { selectorIn } from './selector-fields.ts';
import {
  covers,
  difference,
  implies,
  intersection,
  NOTHING,
  type Requirement,
  type Selection,
  type Selector,
  selectionText,
  union,
} from './selectors.ts';
import type { PoolTable } from './types.ts';

/** Pseudo-labels by which Cilium's Service selectors match the namespace and the name. */
export const NAMESPACE = 'io.kubernetes.service.namespace';
export const NAME = 'io.kubernetes.service.name';
/** Kubernetes sets this label on every namespace to its name. */
const NAMESPACE_LABEL = 'kubernetes.io/metadata.name';

function isLabel({ key }: Requirement): boolean {
  return key !== NAMESPACE && key !== NAME;
}

/** Requirements that are always true, because every Service has a namespace and a name. */
const GIVEN: Selector = [NAMESPACE, NAME].map((key) => ({ key, operator: 'Exists', values: [] }));

/** Simplifies a selection for a pool's `audience`, by dropping the namespace and name requirements that the audience implies. */
export function within(audience: Selection, selection: Selection): Selection {
  const known = audience.map((selector) => [...selector.filter((each) => !isLabel(each)), ...GIVEN]);
  const possible = selection.filter((selector) => intersection(known, [selector])?.length !== 0);
  return union(
    possible.map((selector) =>
      selector.filter((each) => isLabel(each) || !known.every((one) => implies(one, each))),
    ),
  );
}

/** Drops the namespace and name requirements, so the result may match more Services. */
export function labelsOnly(selection: Selection): Selection {
  return union(...selection.map((selector) => [selector.filter(isLabel)]));
}

type AudienceKeys = Pick<PoolTable, 'namespaces' | 'namespace_selector' | 'service_selector'>;

/**
 * Converts a Service selection to pool keys, ignoring name requirements. lbd matches namespaces and labels independently, so
 * selectors whose namespaces differ from the first one's may be dropped, and `isComplete` is then false.
 */
export function audienceKeys(selection: Selection): {
  readonly keys: AudienceKeys;
  readonly isWhole: boolean;
} {
  const namespacesOf = (selector: Selector): Selector => selector.filter(({ key }) => key === NAMESPACE);
  const rules = namespacesOf(selection[0] ?? []);
  const usable = selection.filter((selector) => covers([namespacesOf(selector)], [rules]));
  const listed = rules.find(({ operator }) => operator === 'In')?.values;
  const namespaces = listed?.filter((name) =>
    covers([rules], [[{ key: NAMESPACE, operator: 'In', values: [name] }]]),
  );
  const byLabel = selectionText([rules.map((rule) => ({ ...rule, key: NAMESPACE_LABEL }))]);
  const keys = {
    namespaces,
    namespace_selector: namespaces === undefined ? byLabel : undefined,
    service_selector: selectionText(labelsOnly(usable)),
  };
  return {
    keys,
    isWhole:
      selection.every((selector) => covers([rules], [namespacesOf(selector)])) &&
      usable.length === selection.length,
  };
}

/** Returns the nodes of each BGP configuration. Cilium applies only one per node and does not say which, so overlaps get none. */
export function exclusiveNodes(specs: readonly Fields[]): readonly Selection[] {
  const selections = specs.map((spec) => selectorIn(spec, 'nodeSelector'));
  return specs.map((spec, index) => {
    const own = selections[index] ?? NOTHING;
    const rest = difference(own, selections.toSpliced(index, 1).flat());
    if (!covers(rest, own))
      spec.leave(
        'nodeSelector',
        'Cilium applies at most one such object to a node, so nodes that another one selects are excluded',
      );
    return rest;
  });
}
