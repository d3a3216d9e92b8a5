import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { LinkDamping } from '../host/link-damping.ts';
import type { KernelChanges } from '../host/observed.ts';
import type { IfIndex, Link } from '../types.ts';

/** While a link flaps, lbd rebuilds its snapshot of the host's network at most this often. Each flap changes addresses and routes. */
const MIN_REBUILD_GAP_MS = 50;
/** A timer may fire up to 1 ms early because of rounding. */
const TIMER_ROUNDING_MS = 1;

/** Damps flapping links (`LinkDamping`) with a real clock and timer, so that the rest of lbd sees stable link states. */
export class DampedLinks {
  readonly #damping = new LinkDamping();
  readonly #onUpdate: (bouncedLinks: readonly IfIndex[]) => void;
  #timer: NodeJS.Timeout | undefined;
  #updatedAt: Instant | undefined;
  #isUpdateDue = false;

  /** `onUpdate` must rebuild the snapshot of the host's network. `bouncedLinks` has the links that flapped but always counted as up. */
  constructor(onUpdate: (bouncedLinks: readonly IfIndex[]) => void) {
    this.#onUpdate = onUpdate;
  }

  /** Rate limits rebuilding the host's network snapshot while a link flaps. Returns false to defer it; `onUpdate` is then called later. */
  mayUpdate(): boolean {
    const now = bootTimeMs();
    const isTooSoon = this.#updatedAt !== undefined && now < after(this.#updatedAt, MIN_REBUILD_GAP_MS);
    if (isTooSoon && this.#damping.isFlapping()) {
      this.#isUpdateDue = true;
      this.#armTimer();
      return false;
    }
    this.#updatedAt = now;
    this.#isUpdateDue = false;
    return true;
  }

  /** Records link transitions. Returns the links that bounced: they went down briefly and are up again. */
  recordTransitions(
    transitions: KernelChanges['linkTransitions'],
    links: ReadonlyMap<IfIndex, Link>,
  ): readonly IfIndex[] {
    const bouncedLinks = [...(transitions ?? [])].flatMap(([ifIndex, count]) => {
      const link = links.get(ifIndex);
      return link !== undefined && this.#damping.recordTransitions(link, count, bootTimeMs())
        ? [ifIndex]
        : [];
    });
    this.#armTimer();
    return bouncedLinks;
  }

  dampedLinks(links: ReadonlyMap<IfIndex, Link>): Iterable<Link> {
    return this.#damping.dampedLinks(links);
  }

  close(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  #armTimer(): void {
    if (this.#timer !== undefined) return;
    const updateAt =
      this.#isUpdateDue && this.#updatedAt !== undefined ? after(this.#updatedAt, MIN_REBUILD_GAP_MS) : NEVER;
    const deadline = earliest(this.#damping.deadline(), updateAt);
    if (deadline === NEVER) return;
    const delayMs = Math.max(0, deadline - bootTimeMs()) + TIMER_ROUNDING_MS;
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      this.#onTimer(bootTimeMs());
      this.#armTimer();
    }, delayMs);
  }

  #onTimer(now: Instant): void {
    const isSteady = this.#damping.deadline() <= now;
    const bouncedLinks = isSteady ? this.#damping.takeSteady(now) : [];
    const isUpdateDue =
      this.#isUpdateDue && this.#updatedAt !== undefined && now >= after(this.#updatedAt, MIN_REBUILD_GAP_MS);
    if (!isSteady && !isUpdateDue) return;
    this.#updatedAt = now;
    this.#isUpdateDue = false;
    this.#onUpdate(bouncedLinks);
  }
}
