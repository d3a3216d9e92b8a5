/** An nftables table as a value: its sets, and its chains with their hooks and rules. CONTRIBUTING.md shows how to write one. */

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
