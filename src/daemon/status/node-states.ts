import type { Node } from '../../kube/types.ts';
import type { StatusDocument } from '../types.ts';

/** The status field that lists the cordoned and the NotReady Nodes. Pure. */
export function nodeStates(nodes: Iterable<Node>): Pick<StatusDocument, 'nodes'> {
  const all = [...nodes];
  const cordoned = all.flatMap(({ name, isCordoned }) => (isCordoned ? name : [])).sort();
  const notReady = all.flatMap(({ name, isNotReady }) => (isNotReady ? name : [])).sort();
  return cordoned.length + notReady.length === 0 ? {} : { nodes: { cordoned, notReady } };
}
