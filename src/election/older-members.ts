import { isLive } from './membership/member-table.ts';
import type { Member, MemberName } from './types.ts';
import { CAPABILITY, isSupported, MIN_CAPABILITY } from './wire/capability.ts';
import { withoutExtensions } from './wire/codec-meta.ts';
import type { MemberUpdate } from './wire/message.ts';

/** Tracks which hosts must be able to read this host's metadata. Stopped and dead members count, because they may return. */
export class OlderMembers {
  /** The capability of each member that is older than this host. Bounded by the member table. */
  readonly #capabilities = new Map<MemberName, number>();
  readonly #expectedCount: number;
  #hasMetAll = false;

  /** `formerCount`: the number of hosts before lbd started. */
  constructor(formerCount: number) {
    this.#expectedCount = Math.max(2, formerCount);
  }

  /** The lowest capability in the cluster. Hosts that this one has yet to meet are assumed to be the oldest that it supports. */
  get lowestCapability(): number {
    return Math.min(this.#hasMetAll ? CAPABILITY : MIN_CAPABILITY, ...this.#capabilities.values());
  }

  membersChanged(members: ReadonlyMap<MemberName, Member>, changed: readonly MemberName[]): void {
    this.#hasMetAll ||= members.size >= this.#expectedCount;
    for (const name of changed) {
      const { capability = CAPABILITY } = members.get(name)?.meta ?? {};
      if (capability < CAPABILITY) this.#capabilities.set(name, capability);
      else this.#capabilities.delete(name);
    }
  }
}

/**
 * The members for a state exchange. A running host outside the support window may drop the whole exchange because of one record, such
 * as that of a dead member. It would then elect owners on its own (safety rule 10).
 */
export function readableByAll(updates: readonly MemberUpdate[]): readonly MemberUpdate[] {
  if (!updates.some(({ state, meta }) => meta !== undefined && !isSupported(meta) && isLive(state)))
    return updates;
  return updates.map((update) => ({ ...update, meta: update.meta && withoutExtensions(update.meta) }));
}
