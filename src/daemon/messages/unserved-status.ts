import type { AddressStatus, DesiredAddress } from '../../iface/types.ts';

/** The status of a local address that no host may announce. */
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

/** Of an address that a Service has by a pool with `addresses = ["host"]`. */
export const NO_HOST_HAS_IT = 'it was a host IP, and no host has it any longer';
