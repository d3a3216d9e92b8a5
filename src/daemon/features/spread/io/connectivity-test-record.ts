import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod/mini';
import type { MemberName } from '../../../../election/types.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import { validItems } from '../../../../lib/state-schemas.ts';
import { recordText, StateRecord } from '../../../../sys/files/state-record.ts';

/** Maximum number of VIP owners saved in the state file. More would not help, because gossip lists at most eight. */
const MAX_OWNERS = 16;
const MAX_FILE_BYTES = 64 << 10;

/**
 * Saves in `trials.json` the VIP owners for which this host's connectivity test passed. Without this file, a restart would briefly
 * move this host's traffic to other hosts, and UDP clients would reach other pods.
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
