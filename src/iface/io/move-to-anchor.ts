import type { Logger } from '../../lib/log/logger.ts';
import { after, type Instant } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { MOVE_WITHIN_S, movesToAnchor, toRemoval } from '../programming/anchor.ts';
import { isVirtualLink } from '../routed/routed-link.ts';
import type { ManagedAddresses } from './managed-addresses.ts';
import { Rtnetlink } from './netlink/rtnetlink.ts';

/** VIPs that are not migrated after this many attempts are left to expire. One attempt is enough for a few thousand. */
const DUMPS_MAX = 10;

export type MoveOptions = {
  readonly ownership: ManagedAddresses;
  readonly logger: Logger;
  /** `open` and `now` are for tests. */
  readonly open?: () => Pick<Rtnetlink, 'start' | 'apply' | 'close'>;
  readonly now?: () => Instant;
};

/**
 * Migrates the layer 2 VIPs that lbd 0.1.0 left on the host to the current form (`programming/anchor.ts`). Call before anything else
 * reads the kernel's state, so that the migration is not seen as a change. Throws like `Rtnetlink.start()`.
 */
export async function moveToAnchor(options: MoveOptions): Promise<void> {
  let moved = 0;
  for (let dumps = 0; dumps < DUMPS_MAX; dumps += 1) {
    const round = await moveOnce(options);
    moved += round.moved;
    if (!round.isLate) break;
  }
  if (moved > 0) options.logger.info({ addresses: moved }, 'address.moved');
}

/**
 * One migration attempt. `isLate` means that the process stalled after the dump. A VIP may have expired and failed over since (safety
 * rule 2), so a new dump is needed.
 */
async function moveOnce({
  ownership,
  logger,
  open = () => new Rtnetlink({ logger, onChange: () => {} }),
  now = bootTimeMs,
}: MoveOptions): Promise<{ readonly moved: number; readonly isLate: boolean }> {
  const rtnetlink = open();
  try {
    const deadline = after(now(), MOVE_WITHIN_S * 1_000);
    const { addresses, links } = await rtnetlink.start();
    const local = [...addresses.values()].filter((address) => {
      const link = links.get(address.ifIndex);
      return ownership.isOurs(address) && link !== undefined && !isVirtualLink(link);
    });
    const requests = movesToAnchor(local);
    if (requests.length === 0) return { moved: 0, isLate: false };
    ownership.claim(requests);
    const outcomes = await rtnetlink.apply(requests, { deadline });
    // EEXIST means that an earlier process exited after adding the new address, but before removing the old one.
    const added = outcomes.filter((outcome) => outcome.ok || outcome.errno === 'EEXIST');
    const former = added.flatMap(({ request: { kind, ifIndex, ip, prefixLength } }) =>
      kind === 'add' ? [toRemoval({ ifIndex, ip, prefixLength })] : [],
    );
    await rtnetlink.apply(former);
    const isLate = outcomes.some((outcome) => !outcome.ok && outcome.errno === 'ETIME');
    return { moved: former.length, isLate };
  } finally {
    rtnetlink.close();
  }
}
