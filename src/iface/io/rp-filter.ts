import { accessSync, constants } from 'node:fs';
import { LbdError } from '../../lib/errors.ts';
import { readSysctlNumber, sysctlPath } from '../../sys/sysctl.ts';
import { marksV4Requests } from '../reply-marks.ts';
import type { ReturnPath } from '../source-routing.ts';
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

/** Whether the NIC's reverse path filter sees packet marks. */
export function hasSrcValidMark(nic: string): boolean {
  return modeOf(nic, 'src_valid_mark') === 1;
}

/** Adds to an automatic path what the reverse path filter of its NIC means for it. */
export function withRpFilter(path: ReturnPath, isStrictOn = hasStrictRpFilter): ReturnPath {
  if (path.automatic === undefined || !marksV4Requests(path)) return path;
  const isStrict = isStrictOn(path.interface);
  // The NIC's own value may be lbd's, but lbd never turns on the one for all NICs.
  const needsSrcValidMark = isStrict && !hasSrcValidMark(ALL_INTERFACES);
  return { ...path, automatic: { ...path.automatic, isStrict, needsSrcValidMark } };
}

/** False in a container whose /proc/sys is read-only. */
export function canSetSrcValidMark(nic: string): boolean {
  try {
    accessSync(sysctlPath({ family: 'ipv4', interface: nic, key: 'src_valid_mark' }), constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

function modeOf(nic: string, key = 'rp_filter'): number | undefined {
  const read = (name: string) => readSysctlNumber({ family: 'ipv4', interface: name, key });
  try {
    return Math.max(read(ALL_INTERFACES), read(nic));
  } catch (error) {
    if (error instanceof LbdError) return undefined;
    throw error;
  }
}
