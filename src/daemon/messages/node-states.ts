/** The texts for cordoned and NotReady Nodes, which status, doctor, the status page and the status ConfigMap share. */

import { listNames } from '../../lib/text/list-names.ts';
import type { NodeStates, StatusDocument } from '../types.ts';

const LABELS = { notReady: 'NotReady', cordoned: 'cordoned' } as const;
const STATES = ['notReady', 'cordoned'] as const;

/** Names the Nodes in one state, as in `node2 is cordoned`; undefined if there are none. */
export function nodeStateText(
  { nodes, kubernetes }: StatusDocument,
  state: keyof NodeStates,
): string | undefined {
  const names = nodes?.[state] ?? [];
  if (names.length === 0) return undefined;
  const text = `${listNames(names)} ${names.length === 1 ? 'is' : 'are'} ${LABELS[state]}`;
  return kubernetes.reachable ? text : `${text} (last known state)`;
}

/** The states of one Node, such as `['NotReady', 'cordoned']`. */
export function nodeStateLabels(nodes: NodeStates | undefined, node: string | undefined): readonly string[] {
  return STATES.flatMap((state) =>
    node !== undefined && nodes?.[state].includes(node) ? LABELS[state] : [],
  );
}
