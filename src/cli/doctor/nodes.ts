/** Doctor's section on cordoned and NotReady Nodes. Pure. */

import { nodeStateText } from '../../daemon/messages/node-states.ts';
import type { StatusDocument } from '../../daemon/types.ts';
import { type Diagnosis, finding } from './findings.ts';

/** A cordon is ordinary maintenance, so it leaves the section `ok`. There is no section if all Nodes are ready and uncordoned. */
export function diagnoseNodes(status: StatusDocument): readonly Diagnosis[] {
  const title = 'Nodes';
  const cordoned = nodeStateText(status, 'cordoned');
  const notReady = nodeStateText(status, 'notReady');
  if (notReady === undefined)
    return cordoned === undefined ? [] : [{ title, summary: cordoned, findings: [] }];
  const text = cordoned === undefined ? notReady : `${notReady}; ${cordoned}`;
  return [{ title, summary: '', findings: [finding('warning', text, 'kubectl get nodes')] }];
}
