import type { Calls } from './call-counts.ts';

/**
 * The work that `cost` counts, as calls of a method that both versions have. It must not be async, because V8 counts each resumption as
 * a call. Every sync of a table passes through `enqueue()`, as do the rare reads of its counters.
 */
export const COUNTED_WORK = {
  'nftables syncs': { file: 'src/nft/io/kernel-queue.ts', name: 'enqueue' },
  'gossip packets besides heartbeats': {
    file: 'src/election/io/transport/transport.ts',
    name: '#sendPacket',
  },
  reconciliations: { file: 'src/daemon/controllers/reconciler.ts', name: 'reconcile' },
} as const;

/** The sum of each kind of work. */
export function countWork(calls: readonly Calls[]): readonly (readonly [work: string, count: number])[] {
  return Object.entries(COUNTED_WORK).map(([work, { file, name }]) => {
    const matching = calls.filter((call) => call.name === name && call.file === file);
    return [work, matching.reduce((sum, { count }) => sum + count, 0)];
  });
}
