import * as z from 'zod/mini';
import type { Logger } from '../../../lib/log/logger.ts';
import { converted, ipSchema, lenient, validItems } from '../../../lib/state-schemas.ts';
import type { Instant } from '../../../lib/time.ts';
import { recordText, StateRecord } from '../../../sys/files/state-record.ts';
import type { StoredTimes } from '../../../sys/files/stored-times.ts';
import { ADDRESSES_MAX, type KnownAddress } from './host-addresses.ts';

/** Persists `HostAddresses` in the state directory, so that lbd knows the other hosts' addresses right after it starts. */

/** Enough for `MAX_HOST_ADDRESSES` entries with the longest names. */
const FILE_BYTES_MAX = 32 << 20;
const NAME_LENGTH_MAX = 253;

export type RememberedAddresses = {
  readonly addresses: readonly KnownAddress[];
  /** Whether the API server has listed all Nodes, or denied the request. */
  readonly nodesAnswered: boolean;
};

export type HostAddressRecordOptions = {
  readonly directory: string;
  readonly logger: Logger;
  /** Returns the state to save. Called at the time of each write. */
  readonly remembered: () => RememberedAddresses;
  readonly now: () => Instant;
  readonly times: StoredTimes;
};

export function hostAddressRecord(options: HostAddressRecordOptions): StateRecord<RememberedAddresses> {
  const { directory, logger, remembered, now, times } = options;
  return new StateRecord({
    directory,
    name: 'host-addresses',
    maxBytes: FILE_BYTES_MAX,
    read: (document) => {
      const known = schemaOf(times.reader(document['clock'], now()));
      const addresses = validItems(known, ADDRESSES_MAX, document['addresses']);
      // Older versions of lbd do not write `nodesAnswered`. They knew the Nodes if the record has any.
      const hasNodes = addresses.some(({ kind }) => kind === 'node');
      return { addresses, nodesAnswered: hasNodes || document['nodesAnswered'] === true };
    },
    text: () => textOf(remembered(), times.writer(now())),
    logger,
  });
}

function textOf(
  { addresses, nodesAnswered }: RememberedAddresses,
  { clock, wallOf }: ReturnType<StoredTimes['writer']>,
): string {
  const entries = addresses.map(({ since, goneAt, ...address }) => ({
    ...address,
    since: wallOf(since),
    ...(goneAt === undefined ? {} : { goneAt: wallOf(goneAt) }),
  }));
  return recordText({ clock, nodesAnswered, addresses: entries });
}

const NAME = z.string().check(z.regex(new RegExp(`^[^]{0,${NAME_LENGTH_MAX}}$`)));
const IS_TRUE = lenient((stored) => stored === true);

function schemaOf(instantOf: ReturnType<StoredTimes['reader']>): z.ZodMiniType<KnownAddress> {
  const timeOf = (wall: unknown) => (typeof wall === 'number' ? instantOf(wall) : undefined);
  return z.object({
    ip: ipSchema,
    kind: z.enum(['node', 'member']),
    name: NAME,
    node: NAME,
    nic: NAME,
    since: converted(z.unknown(), timeOf),
    goneAt: lenient(timeOf),
    isMain: IS_TRUE,
    isLate: IS_TRUE,
    isForgotten: IS_TRUE,
  });
}
