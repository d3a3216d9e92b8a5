/** Doctor's section on the host's listening ports that the port filter blocks. It never warns, because SSH and kubelet are blocked on purpose. */

import type { AddressExplanation } from '../../daemon/types.ts';
import { blockedPortsText } from '../../lib/listening-ports.ts';
import type { Diagnosis } from './findings.ts';

/** There is no section if nothing is blocked. */
export function diagnoseBlockedPorts(
  vips: readonly Pick<AddressExplanation, 'ip' | 'blockedPorts'>[],
): readonly Diagnosis[] {
  const text = blockedPortsText(vips);
  if (text === '') return [];
  return [{ title: 'Port filter', summary: `blocks this host's listening ports ${text}`, findings: [] }];
}
