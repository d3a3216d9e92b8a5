import type { OwnerStatus } from '../../daemon/types.ts';
import { type Cell, type Column, dispensable } from '../../lib/text/table.ts';
import { formatAge } from './text.ts';

export type OwnerColumns = {
  readonly header: readonly Column[];
  /** Returns a VIP's cells for these columns. `owner` is undefined if there is no VIP, or if it is in no host's subnet. */
  readonly cells: (owner: OwnerStatus | undefined) => readonly Cell[];
};

export const OWNER_COLUMNS: OwnerColumns = {
  header: ['OWNER', dispensable('SINCE'), dispensable('STANDBY')],
  cells: (owner) => {
    if (owner === undefined) return ['-', '-', '-'];
    const { sinceMs, heir: standby } = owner;
    const since = sinceMs === undefined ? '-' : formatAge(sinceMs);
    return [ownerCell(owner), since, standby ?? '-'];
  },
};

export const BRIEF_OWNER_COLUMNS: OwnerColumns = {
  header: ['OWNER', dispensable('STANDBY')],
  cells: (owner) => (owner === undefined ? ['-', '-'] : [ownerCell(owner), owner.heir ?? '-']),
};

function ownerCell({ state, owner, otherActiveHosts }: OwnerStatus): Cell {
  switch (state) {
    case 'mine':
    case 'theirs':
      return otherActiveHosts === undefined ? (owner ?? '-') : `${owner} and ${otherActiveHosts} more`;
    case 'orphaned':
      return { text: `${owner} (gone)`, style: 'yellow' };
    case 'free':
      return { text: 'none yet', style: 'yellow' };
    case 'nobody':
      return { text: owner === undefined ? 'none' : `${owner} (gone)`, style: 'red' };
    default:
      return state satisfies never;
  }
}
