/**
 * An nftables table as a value: its sets, and its chains with their hooks and rules.
 *
 * It reads like the output of `nft list table`. This one counts and drops new connections to some VIPs and ports:
 *
 *   export const BLOCK_TABLE = new TableDefinition('lbd-block', BOTH_FAMILIES, blockTable);
 *
 *   function blockTable(family: Family, all: readonly VipPort[]): Table | undefined {
 *     const ports = all.filter(({ ip }) => familyOf(ip) === family);
 *     if (ports.length === 0) return undefined; // This family has no table.
 *     const blocked = new NftSet('blocked', concat(IP_FIELDS[family].daddr, tcp.dport));
 *     return {
 *       sets: [blocked.with(ports, ({ ip, port }) => ({ key: [ip, port] }))],
 *       chains: {
 *         prerouting: [
 *           { hook: 'prerouting', priority: MANGLE },
 *           // ct state new ip daddr . tcp dport @blocked counter drop comment "blocked"
 *           rule('blocked', ct.state.hasAny(NEW), blocked.has(), counter, drop),
 *         ],
 *       },
 *     };
 *   }
 *
 * 1. Write a `*-table.ts` beside the code that needs it. Take operands from `fields.ts`, actions from `statements.ts`, and sets and maps from
 *    `sets.ts`. Add what is missing there. A set's key gives its declared type, the lookup and the encoding of its elements.
 * 2. Give the definition to a `SimpleTable`, and call `set()` with each new state. It sends the difference, retries and reports a rejection.
 *    Changed rules replace the table (ADR 29), unless it asks to be edited in place. For thousands of elements that are compared often,
 *    use `withKeyed()` instead of `with()`.
 * 3. Add the table to `test/support/nft-samples.ts`, which checks that nft can reload its rules (ADR 21). Then record it with
 *    `LBD_RECORD=1 node --test test/unit/nft/recorded-tables.test.ts`.
 *
 * The next version of lbd reads some sets from the tables that this one leaves in an upgrade. Keep their names and keys.
 *
 * Three drivers send their own batches instead of using `InstalledTables`. That of `lbd`, for kept connections, already knows which VIPs have
 * changed. The ports of `lbd-ports` may need several batches, and each VIP must change within one. The tables that distribute active-active
 * VIPs have over 100,000 elements, and are renewed far more often than they change.
 */

import type { Family } from '../lib/ip.ts';
import type { Statement } from './expressions.ts';
import type { FilledSet } from './sets.ts';

export type { Statement };

/** `v4` and `v6` are nft's `ip` and `ip6`. */
export type TableFamily = Family | 'inet' | 'arp' | 'netdev';

export type Table = {
  readonly sets?: readonly FilledSet[];
  /** As in nft's syntax, a base chain begins with its hook. `false` stands for a rule that is left out. */
  readonly chains: Readonly<Record<string, Chain>>;
  /** More sets and chains, built one part at a time so that the event loop is not blocked. A table with parts is always replaced. */
  readonly parts?: Iterable<Table>;
  /** Changed chains are rewritten, and sets come and go, so that the other chains keep their counters and elements their rates. Otherwise the table is replaced. */
  readonly isEditedInPlace?: true;
};

export type Chain = readonly (Hook | Rule | false)[];
export type Rule = { readonly comment: string | undefined; readonly expressions: Statement };
export type Hook = {
  readonly hook: 'ingress' | 'prerouting' | 'input' | 'forward' | 'output' | 'postrouting';
  readonly priority: number;
  /** `filter` if absent. */
  readonly type?: 'nat' | 'route';
  readonly device?: string;
};

/** nft's standard priorities. Reassembly comes before `RAW`, and conntrack between `RAW` and `MANGLE`. */
export const RAW = -300;
export const MANGLE = -150;
export const DSTNAT = -100;
export const FILTER = 0;
export const SRCNAT = 100;

/** A rule runs its statements in order, until a match fails. A string is its comment, and `false` is left out. */
export function rule(...parts: readonly (Statement | string | false)[]): Rule {
  return {
    comment: parts.find((part) => typeof part === 'string'),
    expressions: parts.filter((part) => typeof part === 'object').flat(),
  };
}

/** Several statements as one, for use in several rules. */
export function all(...statements: readonly Statement[]): Statement {
  return statements.flat();
}
