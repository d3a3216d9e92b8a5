/**
 * Keeps the marks of automatic paths out of the way of other programs' routing rules. Such a rule must match the same packets with
 * and without lbd, and lbd's rules must not take that program's packets:
 *
 *   the rule's mark         example                  lbd
 *   tests none of its bits  0x80000/0xff0000         does nothing
 *   has some of its bits    0xca6c, 0x40/0x40        does not use the marks that look like it
 *   has only other bits     0x1, 0x1bd00             leaves the packets that may have it unmarked
 *   is 0                    0/0xff                   does not use the marks that the rule can see
 *
 * `not` makes no difference, because a test that keeps its result also keeps the opposite. Pure.
 */

import { type Family, familyOf } from '../lib/ip.ts';
import type { KernelRule } from './types.ts';

/** The bits that show that a packet may match one of the `foreign` rules, which it would no longer do with a mark in `mask`. */
export function foreignBits(foreign: readonly KernelRule[], family: Family, mask: number): number {
  const values = foreign.map((rule) => testOf(rule, family, mask)?.value ?? 0);
  // One bit of each value is enough. More bits would also exclude the packets of further programs.
  return values.reduce((bits, value) => bits | ((value & mask) === 0 ? value & -value : 0), 0) >>> 0;
}

/** Whether a packet with `mark` in the bits of `mask` could be confused with the packets that `rule` is meant for. */
export function conflictsWith(rule: KernelRule, family: Family, mask: number, mark: number): boolean {
  const test = testOf(rule, family, mask);
  if (test === undefined) return false;
  const visible = mark & test.mask;
  return visible !== 0 && (test.value === 0 || visible === (test.value & mask));
}

/** The rule's test of the mark, if it reads a bit of `mask`. The kernel ignores the bits of the value outside the rule's own mask. */
function testOf({ from, mark }: KernelRule, family: Family, mask: number): KernelRule['mark'] {
  if (mark === undefined || familyOf(from.network) !== family || (mark.mask & mask) === 0) return undefined;
  return { value: mark.value & mark.mask, mask: mark.mask };
}
