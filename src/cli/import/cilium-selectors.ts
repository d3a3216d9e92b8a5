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
import type { FieldReader } from './warnings.ts';

/** Pseudo-labels by which Cilium's Service selectors match the namespace and the name. */
export const NAMESPACE_KEY = 'io.kubernetes.service.namespace';
export const NAME_KEY = 'io.kubernetes.service.name';
/** Kubernetes sets this label on every namespace to its name. */
const NAMESPACE_LABEL = 'kubernetes.io/metadata.name';

function isLabel({ key }: Requirement): boolean {
  return key !== NAMESPACE_KEY && key !== NAME_KEY;
}

/** Requirements that are always true, because every Service has a namespace and a name. */
const ALWAYS_TRUE: Selector = [NAMESPACE_KEY, NAME_KEY].map((key) => ({
  key,
  operator: 'Exists',
  values: [],
}));

/** Simplifies Service selectors for one pool. Drops the namespace and name conditions that all Services of the pool already meet. */
export function simplifyFor(poolServices: Selection, selection: Selection): Selection {
  const poolConditions = poolServices.map((selector) => [
    ...selector.filter((each) => !isLabel(each)),
    ...ALWAYS_TRUE,
  ]);
  const satisfiable = selection.filter((selector) => intersection(poolConditions, [selector])?.length !== 0);
  return union(
    satisfiable.map((selector) =>
      selector.filter((each) => isLabel(each) || !poolConditions.every((one) => implies(one, each))),
    ),
  );
}

/** Keeps only the real labels in a Cilium Service selector. Without its namespace and name conditions, it may match more Services. */
export function labelsOnly(selection: Selection): Selection {
  return union(...selection.map((selector) => [selector.filter(isLabel)]));
}

type PoolSelectorKeys = Pick<PoolTable, 'namespaces' | 'namespace_selector' | 'service_selector'>;

/**
 * Converts Cilium Service selectors to a pool's `namespaces`, `namespace_selector` and `service_selector`. Ignores Service names. A
 * pool has only one namespace condition, which is taken from the first selector. `isComplete` is false if other selectors differ.
 */
export function poolSelectorKeys(selection: Selection): {
  readonly keys: PoolSelectorKeys;
  readonly isComplete: boolean;
} {
  const namespacesOf = (selector: Selector): Selector => selector.filter(({ key }) => key === NAMESPACE_KEY);
  const namespaceRules = namespacesOf(selection[0] ?? []);
  const usableSelectors = selection.filter((selector) => covers([namespacesOf(selector)], [namespaceRules]));
  const listedNamespaces = namespaceRules.find(({ operator }) => operator === 'In')?.values;
  const namespaces = listedNamespaces?.filter((name) =>
    covers([namespaceRules], [[{ key: NAMESPACE_KEY, operator: 'In', values: [name] }]]),
  );
  const labelSelector = selectionText([namespaceRules.map((rule) => ({ ...rule, key: NAMESPACE_LABEL }))]);
  const keys = {
    namespaces,
    namespace_selector: namespaces === undefined ? labelSelector : undefined,
    service_selector: selectionText(labelsOnly(usableSelectors)),
  };
  return {
    keys,
    isComplete:
      selection.every((selector) => covers([namespaceRules], [namespacesOf(selector)])) &&
      usableSelectors.length === selection.length,
  };
}

/** For each Cilium BGP configuration, returns the nodes that no other one selects. Cilium does not define which of several wins. */
export function exclusiveNodes(specs: readonly FieldReader[]): readonly Selection[] {
  const selections = specs.map((spec) => selectorIn(spec, 'nodeSelector'));
  return specs.map((spec, index) => {
    const selected = selections[index] ?? NOTHING;
    const exclusive = difference(selected, selections.toSpliced(index, 1).flat());
    if (!covers(exclusive, selected))
      spec.note(
        'nodeSelector',
        'Cilium applies at most one such object to a node, so nodes that another one selects are excluded',
      );
    return exclusive;
  });
}
