import { BOTH_FAMILIES, type Family } from '../../lib/ip.ts';
import type { NetlinkMessage } from '../netlink/netlink-codec.ts';
import { RT_TABLE_LOCAL, RT_TABLE_MAIN, RT_TABLE_UNSPEC } from '../netlink/netlink-constants.ts';
import { encodeDumpRoutes } from '../netlink/netlink-requests.ts';
import { encodeDumpRules } from '../netlink/netlink-rule-requests.ts';
import { type KernelRoute, type KernelRule, LBD_PROTOCOL } from '../types.ts';
import { readDump } from './netlink/netlink-responses.ts';
import { RequestSocket } from './netlink/request-socket.ts';

/** Some CNIs have a table for each pod or NIC. */
const MAX_TABLES = 64;
const ANY_PROTOCOL = 0;
const BUILT_IN_TABLES: readonly number[] = [RT_TABLE_UNSPEC, RT_TABLE_MAIN, RT_TABLE_LOCAL];

/** A routing rule that is not lbd's, and the routes in its table, unless that is one of the kernel's. */
export type PolicyRule = { readonly rule: KernelRule; readonly routes: readonly KernelRoute[] };

/** Reads the host's own policy routing. Leaves out what it cannot read. */
export async function readPolicyRules(): Promise<readonly PolicyRule[]> {
  const socket = new RequestSocket();
  const dump = async (encode: (sequence: number) => Uint8Array): Promise<readonly NetlinkMessage[]> => {
    const sequence = socket.takeSequences(1);
    const messages = readDump('policy routing', await socket.exchange(encode(sequence), sequence, sequence));
    return messages.ok ? messages.value : [];
  };
  const rulesOf = async (family: Family) =>
    (await dump((sequence) => encodeDumpRules(sequence, family)))
      .flatMap((message) => (message.kind === 'rule' ? [message.rule] : []))
      .filter(({ protocol }) => protocol !== LBD_PROTOCOL);
  try {
    const found: PolicyRule[] = [];
    for (const family of BOTH_FAMILIES) {
      const byTable = Map.groupBy(await rulesOf(family), ({ table }) => table);
      for (const [table, rules] of [...byTable].slice(0, MAX_TABLES)) {
        const filter = { table, protocol: ANY_PROTOCOL };
        const messages = BUILT_IN_TABLES.includes(table)
          ? []
          : await dump((sequence) => encodeDumpRoutes(sequence, family, filter));
        const routes = messages
          .flatMap((message) => (message.kind === 'route' ? message.routes : []))
          .filter((route) => route.table === table);
        found.push(...rules.map((rule) => ({ rule, routes })));
      }
    }
    return found;
  } finally {
    socket.close();
  }
}
