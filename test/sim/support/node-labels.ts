import { nodeChoice } from '../../../src/daemon/plan/node-choices.ts';
import type { LabelsByName } from '../../../src/lib/label-selector.ts';
import type { NodeChoice } from '../../../src/placement/types.ts';

/** The labels of all Nodes at one version of the API server. A host never goes back to an earlier one. */
export type LabelCopy = { readonly labels: LabelsByName | undefined; readonly version: number };

export const NO_LABELS: LabelCopy = { labels: undefined, version: 0 };

/** By label, the indexes of the hosts whose Nodes have it. */
export type Labelling = Readonly<Record<string, readonly number[]>>;

export function labelsOf(hosts: readonly { readonly name: string }[], labelling: Labelling): LabelsByName {
  const keysOf = (index: number) => Object.keys(labelling).filter((key) => labelling[key]?.includes(index));
  return new Map(
    hosts.map(({ name }, index) => [name, Object.fromEntries(keysOf(index).map((key) => [key, '']))]),
  );
}

/** The choice of a pool with this `node_selector` and these `prefer_nodes`. */
export function poolChoice(selector: string | undefined, ...preferNodes: string[]): NodeChoice | undefined {
  const rules = { ...(selector !== undefined && { nodeSelector: [selector] }), preferNodes };
  return nodeChoice({ name: 'sim', rules });
}
