/**
 * Tells a member that joins or returns from one that this lbd merely hears for the first time after its own start. To the election they
 * look alike: it begins without members, and restores as dead those that it had saved as dead or does not hear at once.
 */

import type { Report } from '../../../election/effects.ts';
import type { Member, MemberName } from '../../../election/types.ts';
import { after, type Instant } from '../../../lib/time.ts';

/** A member that is silent for this long after the start has really been away. */
export const FIRST_CONTACT_MS = 10_000;

export class FirstContacts {
  /** The members of the previous lbd process about which the election has reported nothing yet. */
  readonly #unheard: Set<MemberName>;
  readonly #endsAt: Instant;

  constructor(saved: readonly Pick<Member, 'name'>[], startedAt: Instant) {
    this.#unheard = new Set(saved.map(({ name }) => name));
    this.#endsAt = after(startedAt, FIRST_CONTACT_MS);
  }

  /** Call for every report. Returns the log field that marks a first contact. */
  fieldsOf(report: Report, now: Instant): { readonly cause?: 'own-restart' } {
    const isFirst = 'member' in report && this.#unheard.delete(report.member.name);
    const isContact = report.kind === 'joined' || report.kind === 'returned';
    return isFirst && isContact && now < this.#endsAt ? { cause: 'own-restart' } : {};
  }
}
