/**
 * The routing rules that return paths need on a Cilium node, besides those of `reply-marks.ts`:
 *
 *       8: fwmark 0x200/0xf00 iif lo goto 10     the reverse path check of a packet for one of Cilium's proxies
 *      10: nop
 *   10794: iif lo goto 10796                     the host's own packets
 *   10795: from POOL lookup TABLE                a reply that Cilium routes on a VIP network
 */

import { familyOf, prefixesOf } from '../lib/ip.ts';
import { ANY, type MarkedPath, marksV4Requests, SPECIFIC_PRIORITY } from './reply-marks.ts';
import { MAX_POOL_PREFIXES, type SourceRule } from './source-routing.ts';
import type { KernelRule } from './types.ts';
import { LBD_PROTOCOL } from './types.ts';

/** The mark of a packet for Cilium's Envoy or DNS proxy. Cilium's routing rule for it has priority 9. */
export const CILIUM_PROXY_MARK = { value: 0x200, mask: 0xf00 };

const BEFORE_PROXY_PRIORITY = 8;
const AFTER_PROXY_PRIORITY = 10;
const OWN_PACKETS_PRIORITY = 10_794;
const REPLY_PRIORITY = 10_795;
const PRIORITIES = [BEFORE_PROXY_PRIORITY, AFTER_PROXY_PRIORITY, OWN_PACKETS_PRIORITY, REPLY_PRIORITY];

/** Add these after `markRules()`, which has the target of a `goto`. */
export function ciliumRules(paths: readonly MarkedPath[]): readonly SourceRule[] {
  return [...proxyRules(paths), ...replyRules(paths)];
}

export function isCiliumRule({ protocol, priority }: KernelRule): boolean {
  return protocol === LBD_PROTOCOL && PRIORITIES.includes(priority);
}

/**
 * Makes the reverse path check skip the rule with which Cilium delivers packets to its proxies. With `src_valid_mark`, the check would
 * find that rule's local route, and drop the packet for having a local source. `accept_local` does not help under a strict filter.
 * The check of a packet for this host has `iif lo`. So have the host's own packets, but Cilium never gives them this mark.
 */
function proxyRules(paths: readonly MarkedPath[]): readonly SourceRule[] {
  if (!paths.some(marksV4Requests)) return [];
  const noLookup = { from: ANY.v4, table: 0, suppressPrefixLength: undefined };
  const skip = { mark: CILIUM_PROXY_MARK, incoming: 'lo', goto: AFTER_PROXY_PRIORITY };
  return [
    { ...noLookup, priority: AFTER_PROXY_PRIORITY, isNop: true },
    { ...noLookup, ...skip, priority: BEFORE_PROXY_PRIORITY },
  ];
}

/**
 * Cilium routes a reply with bpf_fib_lookup(), by its VIP and without a mark. The rules by subnet fail there. Cilium repeats the lookup on
 * the outgoing NIC with that NIC as `iif`, which looks like a client's packet. And for IPv6, the lookup ignores `suppress_prefixlength`.
 */
function replyRules(paths: readonly MarkedPath[]): readonly SourceRule[] {
  const replies = paths.flatMap(({ vipRanges = [], table }) =>
    vipRanges
      .flatMap(prefixesOf)
      .sort((left, right) => left.length - right.length)
      .slice(0, MAX_POOL_PREFIXES)
      .map((from) => ({ priority: REPLY_PRIORITY, from, table, suppressPrefixLength: undefined })),
  );
  const families = new Set(replies.map(({ from }) => familyOf(from.network)));
  const skip = {
    priority: OWN_PACKETS_PRIORITY,
    incoming: 'lo',
    goto: SPECIFIC_PRIORITY,
    table: 0,
    suppressPrefixLength: undefined,
  };
  return [...families.values().map((family) => ({ ...skip, from: ANY[family] })), ...replies];
}
