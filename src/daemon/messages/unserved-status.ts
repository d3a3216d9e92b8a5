import type { AddressStatus, DesiredAddress } from '../../iface/types.ts';

/** The status of a layer 2 VIP that no host may announce. */
export function unservedStatus({ ip, services }: DesiredAddress, reason: string): AddressStatus {
  return {
    ip,
    services,
    state: 'unserved',
    kind: 'local',
    interface: undefined,
    prefixLength: undefined,
    lifetimeLeftMs: undefined,
    heldSinceMs: undefined,
    announcements: 0,
    unsentFrames: 0,
    repairs: 0,
    reason,
  };
}

/** The reason for a VIP from a pool with `addresses = ["host"]` whose host no longer has that address. */
export const NO_HOST_HAS_IT = 'it was a host IP, and no host has it any longer';
