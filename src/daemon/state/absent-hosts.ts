import type { HostFacts } from '../../election/ownership/ineligibility.ts';
import type { Silence } from '../../election/types.ts';
import type { Unready } from '../../election/wire/member-tags.ts';
import { type End, type Waits, waitOf } from '../../election/wire/route-tags.ts';
import type { PathState } from '../../iface/probing/path-check.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';

/**
 * Decides how long a host whose lbd has disappeared still counts as advertising its routed VIPs. Routers keep its routes for a while,
 * and its kernel still forwards. If a standby advertised meanwhile, the routers would rehash and reset connections (safety rule 15).
 * Pure.
 *
 *   present ──gone from gossip, or starting──► absent ──wait expires──► given up
 *      ▲──────────────────lbd is ready again──────┴────────────────────────┘
 *
 *   its lbd          its kernel        standbys wait
 *   exited           replies, unknown  as long as the host's gossip tags specify
 *   is silent        replies           as long as the host's gossip tags specify
 *   is silent        no, unknown       at most OUTAGE_MS
 *   exited           no                not at all
 */

/** A shorter outage moves no routed VIP. A longer wait would cost each client of a dead host a second SYN retransmission. */
export const OUTAGE_MS = 1_000;
/** Minimum time for a missing host's kernel to reply to probes. With slow heartbeats, `OUTAGE_MS` is over before probing starts. */
const REPLY_MS = 200;
/** The wait for an older lbd, which gossips no wait times and may have stopped although it announced a restart. */
export const UNTAGGED_WAIT_MS = 3_000;
/** How often to check whether this host is still isolated. */
const RECHECK_MS = 250;

type Answer = PathState['answer'];

export type Evidence = {
  readonly silenceOf: (name: string) => Pick<Silence, 'why' | 'lastHeardAt'> | undefined;
  /** Whether the host replies to ARP or NDP probes. */
  readonly kernelOf: (name: string) => Answer;
  /** Whether this host's own network has worked since `at`. If not, this host may be the isolated one. */
  readonly isHeardSince: (at: Instant) => boolean;
  readonly ownWaits: Waits;
};

type Absence = { end: End; since: Instant; readonly noticedAt: Instant; isOver: boolean };

/** `unready` holds the gossip tags that the host had when it was last present. */
type Known = { readonly unready: Unready; readonly absence?: Absence };

export class AbsentHosts {
  /** By host name. Bounded by the number of members. */
  #known: ReadonlyMap<string, Known> = new Map();
  #deadline: Instant = NEVER;

  /** Returns `others`, in which each absent host still counts as usable and has its last gossip tags. */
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
    // A host that has just started learns of an absence from other members.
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
      // A failure report or a probe result would prove that this host's network works.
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
