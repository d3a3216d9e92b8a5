import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod/mini';
import type { MemberName } from '../../../../election/types.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import { validItems } from '../../../../lib/state-schemas.ts';
import { recordText, StateRecord } from '../../../../sys/files/state-record.ts';

/** Gossip tells more than eight owners in the same way as nine. */
const OWNERS_MAX = 16;
const FILE_BYTES_MAX = 64 << 10;

/**
 * Keeps `trials.json` in the state directory: the owners of shared addresses with which this host's trial connection worked. Without it, a
 * restart of lbd would give this host's shares to others for a moment, and clients of UDP would reach other pods.
 */
export class TrialRecord {
  readonly #record: StateRecord<readonly MemberName[]>;
  #owners: readonly MemberName[];

  constructor(directory: string, logger: Logger) {
    this.#record = new StateRecord({
      directory,
      name: 'trials',
      bytesMax: FILE_BYTES_MAX,
      read: ({ owners }) => validItems(z.string(), OWNERS_MAX, owners) as readonly MemberName[],
      text: () => recordText({ owners: this.#owners }),
      isWrittenAtOnce: true,
      logger,
    });
    this.#owners = this.#record.load() ?? [];
  }

  /** As saved last, in this run or an earlier one. */
  get owners(): readonly MemberName[] {
    return this.#owners;
  }

  save(all: readonly MemberName[]): void {
    const owners = all.slice(0, OWNERS_MAX);
    if (isDeepStrictEqual(owners, this.#owners)) return;
    this.#owners = owners;
    this.#record.changed();
  }

  /** Writes pending changes and ends. Never rejects. */
  close(): Promise<void> {
    return this.#record.close();
  }
}
