/** Persists `HostAddresses` in the state directory, so that lbd knows the other hosts' addresses right after it starts. */

import * as z from 'zod/mini';
import type { Logger } from '../../../lib/log/logger.ts';
import { ipSchema, lenientField, validItems, withConversion } from '../../../lib/state-schemas.ts';
import type { Instant } from '../../../lib/time.ts';
import { recordText, StateRecord } from '../../../sys/files/state-record.ts';
import type { StoredTimes } from '../../../sys/files/stored-times.ts';
import { type KnownAddress, MAX_HOST_ADDRESSES } from './host-addresses.ts';

/** Enough for `MAX_HOST_ADDRESSES` entries with the longest names. */
const MAX_FILE_BYTES = 32 << 20;
const MAX_NAME_LENGTH = 253;

export type SavedHostAddresses = {
  readonly addresses: readonly KnownAddress[];
  /** Whether the API server has listed all Nodes, or denied the request. */
  readonly nodesAnswered: boolean;
};

export type HostAddressRecordOptions = {
  readonly directory: string;
  readonly logger: Logger;
  readonly stateToSave: () => SavedHostAddresses;
  readonly now: () => Instant;
  readonly times: StoredTimes;
};

export function hostAddressRecord(options: HostAddressRecordOptions): StateRecord<SavedHostAddresses> {
  const { directory, logger, stateToSave, now, times } = options;
  return new StateRecord({
    directory,
    name: 'host-addresses',
    maxBytes: MAX_FILE_BYTES,
    read: (document) => {
      const addressSchema = schemaOf(times.reader(document['clock'], now()));
      const addresses = validItems(addressSchema, MAX_HOST_ADDRESSES, document['addresses']);
      // `nodesAnswered` may be absent. If such a file has a Node's address, the API server had listed the Nodes.
      const hasNodes = addresses.some(({ kind }) => kind === 'node');
      return { addresses, nodesAnswered: hasNodes || document['nodesAnswered'] === true };
    },
    text: () => serialize(stateToSave(), times.writer(now())),
    logger,
  });
}

function serialize(
  { addresses, nodesAnswered }: SavedHostAddresses,
  { clock, toWallClockMs }: ReturnType<StoredTimes['writer']>,
): string {
  const entries = addresses.map(({ since, goneAt, ...address }) => ({
    ...address,
    since: toWallClockMs(since),
    ...(goneAt === undefined ? {} : { goneAt: toWallClockMs(goneAt) }),
  }));
  return recordText({ clock, nodesAnswered, addresses: entries });
}

const NAME_SCHEMA = z.string().check(z.regex(new RegExp(`^[^]{0,${MAX_NAME_LENGTH}}$`)));
const FLAG_SCHEMA = lenientField((stored) => stored === true);

function schemaOf(instantOf: ReturnType<StoredTimes['reader']>): z.ZodMiniType<KnownAddress> {
  const timeOf = (wallClockMs: unknown) =>
    typeof wallClockMs === 'number' ? instantOf(wallClockMs) : undefined;
  return z.object({
    ip: ipSchema,
    kind: z.enum(['node', 'member']),
    name: NAME_SCHEMA,
    node: NAME_SCHEMA,
    nic: NAME_SCHEMA,
    since: withConversion(z.unknown(), timeOf),
    goneAt: lenientField(timeOf),
    isMain: FLAG_SCHEMA,
    isLate: FLAG_SCHEMA,
    isForgotten: FLAG_SCHEMA,
  });
}
