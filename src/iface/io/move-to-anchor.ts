import type { Logger } from '../../lib/log/logger.ts';
import { after, type Instant } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { MIGRATE_WITHIN_S, migrateToAnchor, toRemoval } from '../programming/anchor.ts';
import { isRoutedLink } from '../routed/routed-link.ts';
import type { ManagedAddresses } from './managed-addresses.ts';
import { Rtnetlink } from './netlink/rtnetlink.ts';

/** The most attempts to convert the VIPs that lbd 0.1.0 left in the kernel. One attempt handles a few thousand; leftovers expire. */
const MAX_MIGRATION_ATTEMPTS = 10;

export type MoveOptions = {
  readonly managedAddresses: ManagedAddresses;
  readonly logger: Logger;
  /** Replaces the netlink client, for tests. `now` replaces the clock. */
  readonly open?: () => Pick<Rtnetlink, 'start' | 'apply' | 'close'>;
  readonly now?: () => Instant;
};

/**
 * Migrates the layer 2 VIPs that lbd 0.1.0 left on the host to the current form (`programming/anchor.ts`). Call before anything else
 * reads the kernel's state, so that the migration is not seen as a change. Throws like `Rtnetlink.start()`.
 */
export async function moveToAnchor(options: MoveOptions): Promise<void> {
  let moved = 0;
  for (let attempts = 0; attempts < MAX_MIGRATION_ATTEMPTS; attempts += 1) {
    const attempt = await tryMigration(options);
    moved += attempt.moved;
    if (!attempt.isLate) break;
  }
  if (moved > 0) options.logger.info({ addresses: moved }, 'address.moved');
}

/** Makes one attempt to convert lbd 0.1.0's VIPs. Returns `isLate` if it missed its deadline; the caller must then try again. */
async function tryMigration({
  managedAddresses,
  logger,
  open = () => new Rtnetlink({ logger, onChange: () => {} }),
  now = bootTimeMs,
}: MoveOptions): Promise<{ readonly moved: number; readonly isLate: boolean }> {
  const rtnetlink = open();
  try {
    const deadline = after(now(), MIGRATE_WITHIN_S * 1_000);
    const { addresses, links } = await rtnetlink.start();
    const layer2Vips = [...addresses.values()].filter((address) => {
      const link = links.get(address.ifIndex);
      return managedAddresses.isOurs(address) && link !== undefined && !isRoutedLink(link);
    });
    const requests = migrateToAnchor(layer2Vips);
    if (requests.length === 0) return { moved: 0, isLate: false };
    managedAddresses.record(requests);
    const outcomes = await rtnetlink.apply(requests, { deadline });
    // EEXIST means that an earlier process exited after adding the new address, but before removing the old one.
    const added = outcomes.filter((outcome) => outcome.ok || outcome.errno === 'EEXIST');
    const oldRemovals = added.flatMap(({ request: { kind, ifIndex, ip, prefixLength } }) =>
      kind === 'add' ? [toRemoval({ ifIndex, ip, prefixLength })] : [],
    );
    await rtnetlink.apply(oldRemovals);
    const isLate = outcomes.some((outcome) => !outcome.ok && outcome.errno === 'ETIME');
    return { moved: oldRemovals.length, isLate };
  } finally {
    rtnetlink.close();
  }
}
