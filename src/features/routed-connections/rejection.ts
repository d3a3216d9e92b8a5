import { problem } from '../../daemon/messages/problems/problem.ts';
import type { Problem } from '../../daemon/types.ts';
import { FAMILY_NAMES, type Family } from '../../lib/ip.ts';

/** The problem for rules of the ring that the kernel has rejected. */
export function ringRejection(family: Family, error: string): Problem {
  const reason = `the kernel rejected the rules (${error})`;
  return problem('routed-connections-not-kept', { family: FAMILY_NAMES[family], reason });
}
