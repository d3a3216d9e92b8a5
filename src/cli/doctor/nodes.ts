/** Doctor's section on Nodes that are cordoned, NotReady or without lbd. Pure. */

import { nodeStateText } from '../../daemon/messages/node-states.ts';
import { joinReasons } from '../../daemon/messages/service-reason.ts';
import type { StatusDocument } from '../../daemon/types.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { type Diagnosis, finding } from './findings.ts';

const MAX_NAMED_NODES = 5;

/**
 * A cordon is ordinary maintenance, and control plane or Windows nodes often run no lbd, so both leave the section `ok`. There is no
 * section if there is no Node to name.
 */
export function diagnoseNodes(status: StatusDocument): readonly Diagnosis[] {
  const title = 'Nodes';
  const notReady = nodeStateText(status, 'notReady');
  const text = joinReasons([notReady, nodeStateText(status, 'cordoned'), withoutLbdText(status)]);
  if (text === undefined) return [];
  if (notReady === undefined) return [{ title, summary: text, findings: [] }];
  return [{ title, summary: '', findings: [finding('warning', text, 'kubectl get nodes')] }];
}

/** An lbd that runs but has never reached this host looks the same as none. */
function withoutLbdText({ nodesWithoutLbd = [] }: StatusDocument): string | undefined {
  if (nodesWithoutLbd.length === 0) return undefined;
  return `no lbd found on ${listNames(nodesWithoutLbd, MAX_NAMED_NODES)}`;
}
