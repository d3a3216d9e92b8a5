import { LbdError } from '../../lib/errors.ts';
import { readSysctlNumber } from '../../sys/sysctl.ts';
import { ALL_INTERFACES } from '../sysctl-plan.ts';

const OFF = 0;
const STRICT = 1;

/** Whether the NIC drops IPv4 packets whose reply would leave through another NIC. False if the sysctls are unreadable. */
export function hasStrictRpFilter(nic: string): boolean {
  return modeOf(nic) === STRICT;
}

/** Whether the NIC has a reverse path filter, strict or loose. True if the sysctls are unreadable. */
export function hasRpFilter(nic: string): boolean {
  return modeOf(nic) !== OFF;
}

function modeOf(nic: string): number | undefined {
  const read = (name: string) => readSysctlNumber({ family: 'ipv4', interface: name, key: 'rp_filter' });
  try {
    return Math.max(read(ALL_INTERFACES), read(nic));
  } catch (error) {
    if (error instanceof LbdError) return undefined;
    throw error;
  }
}
