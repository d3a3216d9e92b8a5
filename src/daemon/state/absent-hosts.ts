import type { HostFacts } from '../../election/ownership/ineligibility.ts';
import type { Silence } from '../../election/types.ts';
import type { Unready } from '../../election/wire/member-tags.ts';
import { type End, type Waits, waitOf } from '../../election/wire/route-tags.ts';
import type { PathState } from '../../iface/probing/path-check.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';

/**
 * Decides for how long a host whose lbd has disappeared still counts as advertising its routed VIPs. Routers keep its routes for a while,
 * and its kernel forwards. A standby that advertised meanwhile would make them rehash, which resets connections (safety rule 15). Pure.
 *
 *   present ──gone from gossip, or starting──► absent ──its wait is over──► given up
 *      ▲──────────────────lbd is ready again──────┴────────────────────────────┘
 *
 *   its lbd          its kernel        standbys wait
 *   exited           replies, unknown  as long as its tags allow
 *   is silent        replies           as long as its tags allow
 *   is silent        no, unknown       at most OUTAGE_MS
 *   exited           no                not at all
 */

/** A shorter outage moves no routed VIP. A longer wait would cost each client of a dead host a second retry of its SYN. */
export const OUTAGE_MS = 1_000;
/** With slow heartbeats, OUTAGE_MS are over when gossip misses the host. Its kernel still gets this long to reply. */
const REPLY_MS = 200;
/** A released lbd names no waits, and may have stopped although it said that it restarts. */
export const UNTAGGED_WAIT_MS = 3_000;
/** How often to check whether this host is still isolated. */
const RECHECK_MS = 250;

type Answer = PathState['answer'];

export type Evidence = {
  readonly silenceOf: (name: string) => Pick<Silence, 'why' | 'lastHeardAt'> | undefined;
  /** Whether the host replies to ARP or NDP. */
  readonly kernelOf: (name: string) => Answer;
  /** Whether this host's own network is known to have worked after that time. If not, it may be the one that is unreachable. */
  readonly isHeardSince: (at: Instant) => boolean;
  readonly ownWaits: Waits;
};

type Absence = { end: End; since: Instant; readonly noticedAt: Instant; isOver: boolean };

/** `unready`: its tags when it was last present. */
type Known = { readonly unready: Unready; readonly absence?: Absence };

export class AbsentHosts {
  /** Bounded by the members. */
  #known: ReadonlyMap<string, Known> = new Map();
  #deadline: Instant = NEVER;

  /** `others`, with the absent ones as they last were. */
  update(others: readonly HostFacts[], evidence: Evidence, now: Instant): readonly HostFacts[] {
    const known = new Map<string, Known>();
    this.#deadline = NEVER;
    const hosts = others.map((host): HostFacts => {
      const found = this.#follow(host, evidence, now);
      if (found !== undefined) known.set(host.name, found);
      if (found?.absence === undefined || found.absence.isOver) return host;
      return { ...host, isUsable: true, isAbsent: true, unready: found.unready };
    });
    this.#known = known;
    return hosts;
  }

  /** The hosts that standbys wait for. */
  awaited(): readonly string[] {
    return [...this.#known].flatMap(([name, { absence }]) => (absence?.isOver === false ? name : []));
  }

  /** When to call `update()` again. */
  deadline(): Instant {
    return this.#deadline;
  }

  #follow(host: HostFacts, evidence: Evidence, now: Instant): Known | undefined {
    const { name, isUsable } = host;
    if (isUsable && !host.unready.isStarting) return { unready: host.unready };
    const silence = isUsable ? undefined : evidence.silenceOf(name);
    // After its own start, this host learns of an absence from other members.
    const before = this.#known.get(name) ?? (silence && { unready: host.unready, absence: undefined });
    if (before === undefined) return undefined;
    const since = silence?.lastHeardAt ?? now;
    const absence = before.absence ?? { end: 'silence', since, noticedAt: now, isOver: false };
    if (silence?.why === 'process-gone') absence.end = 'crash';
    else if (silence?.why === 'restarting' || (isUsable && before.absence === undefined))
      absence.end = 'restart';
    absence.isOver ||= silence?.why === 'isolated';
    if (!absence.isOver) {
      const kernel = isUsable ? 'yes' : evidence.kernelOf(name);
      // A verdict and an answer of the probes both have a witness.
      const isIsolated =
        silence === undefined && kernel === 'unknown' && !evidence.isHeardSince(absence.noticedAt);
      if (isIsolated) absence.since = now;
      const waitMs =
        waitOf(before.unready, absence.end) ?? Math.min(evidence.ownWaits[absence.end], UNTAGGED_WAIT_MS);
      const until = isIsolated ? after(now, RECHECK_MS) : waitEnd(absence, waitMs, kernel, now);
      absence.isOver = now >= until;
      if (!absence.isOver) this.#deadline = earliest(this.#deadline, until);
    }
    return { unready: before.unready, absence };
  }
}

function waitEnd({ end, since, noticedAt }: Absence, waitMs: number, answer: Answer, now: Instant): Instant {
  const limit = after(since, waitMs);
  if (end === 'silence' && answer !== 'yes')
    return earliest(limit, latest(after(since, OUTAGE_MS), after(noticedAt, REPLY_MS)));
  return answer === 'no' ? now : limit;
}
