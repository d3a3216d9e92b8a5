/** Interprets the kernel's responses to requests for layer 2 VIPs. */

import type { KernelState } from '../host/observed.ts';
import type { VipOutcome, VipRequest } from '../layer2/layer2-types.ts';
import { kernelKey, mustBeReadded } from '../programming/address-request.ts';
import type { KernelAddress } from '../types.ts';
import type { RequestOutcome } from './netlink/rtnetlink.ts';

/** Pairs each of the state machine's requests with the kernel's response. */
export function pairOutcomes(
  requests: readonly VipRequest[],
  outcomes: readonly RequestOutcome[],
): readonly VipOutcome[] {
  return requests.map((request, index): VipOutcome => {
    const outcome = outcomes[index];
    if (outcome?.ok === true) return { ok: true, request };
    return failedOutcome(
      request,
      outcome?.errno ?? 'EIO',
      outcome?.message ?? `no response from the kernel for ${request.ip}`,
    );
  });
}

export function failedOutcome(
  request: VipRequest,
  errno: string,
  message: string,
): Extract<VipOutcome, { ok: false }> {
  return { ok: false, request, errno, message };
}

/**
 * Returns the addresses that are missing or broken although the kernel acknowledged adding or renewing them. This happens if the link
 * disappeared, or if the address's local route was deleted. The notification then arrived before the acknowledgement.
 */
export function findBrokenAddresses(
  outcomes: readonly VipOutcome[],
  addresses: KernelState['addresses'],
): { readonly broken: readonly KernelAddress[]; readonly gone: readonly VipRequest[] } {
  const broken: KernelAddress[] = [];
  const gone: VipRequest[] = [];
  for (const { ok, request } of outcomes) {
    if (!ok || request.op === 'remove') continue;
    const address = addresses.get(kernelKey(request));
    if (address === undefined) gone.push(request);
    else if (mustBeReadded(address)) broken.push(address);
  }
  return { broken, gone };
}
