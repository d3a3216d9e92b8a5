import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod/mini';
import type { MemberName } from '../../../../election/types.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import { validItems } from '../../../../lib/state-schemas.ts';
import { recordText, StateRecord } from '../../../../sys/files/state-record.ts';

/** Maximum number of VIP owners in the file. More are useless, because gossip reports any number above eight as "many". */
const MAX_OWNERS = 16;
const MAX_FILE_BYTES = 64 << 10;

/**
 * Maintains `trials.json` in the state directory: the VIP owners with which this host's connectivity test passed. Without it, a
 * restart would briefly give this host's share to others, and UDP clients would reach other pods.
 */
export class TestRecord {
  readonly #record: StateRecord<readonly MemberName[]>;
  #owners: readonly MemberName[];

  constructor(directory: string, logger: Logger) {
    this.#record = new StateRecord({
      directory,
      name: 'trials',
      maxBytes: MAX_FILE_BYTES,
      read: ({ owners }) => validItems(z.string(), MAX_OWNERS, owners) as readonly MemberName[],
      text: () => recordText({ owners: this.#owners }),
      isWrittenAtOnce: true,
      logger,
    });
    this.#owners = this.#record.load() ?? [];
  }

  /** The VIP owners with which this host's connectivity test passed, as last saved by this lbd process or an earlier one. */
  get owners(): readonly MemberName[] {
    return this.#owners;
  }

  save(all: readonly MemberName[]): void {
    const owners = all.slice(0, MAX_OWNERS);
    if (isDeepStrictEqual(owners, this.#owners)) return;
    this.#owners = owners;
    this.#record.changed();
  }

  /** Flushes pending changes and stops. Never rejects. */
  close(): Promise<void> {
    return this.#record.close();
  }
}
