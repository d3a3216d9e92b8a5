/**
 * Decides how long standby hosts wait before they advertise the routed VIPs of a host whose lbd has disappeared. Routers keep its
 * routes for a while, and its kernel still forwards. If a standby advertised meanwhile, the routers would rehash and reset
 * connections (safety rule 15). Pure.
 *
 *   present ──gone from gossip, or starting──► absent ──wait expires──► given up
 *      ▲──────────────────lbd is ready again──────┴────────────────────────┘
 *
 *   its lbd          its kernel        standbys wait
 *   exited           replies, unknown  as long as the host's gossip specifies
 *   is silent        replies           as long as the host's gossip specifies
 *   is silent        no, unknown       at most FAILOVER_DELAY_MS
 *   exited           no                not at all
 */

import type { MemberFailure } from '../../election/types.ts';
import type { PathState } from '../../iface/probing/path-check.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { Facts } from '../../placement/facts/facts.ts';
import type { ExitKind, ExitWaits } from '../../placement/facts/routes.ts';
import type { HostState } from '../../placement/types.ts';

/** How long a host may be unreachable before its routed VIPs move. Waiting longer would cost clients a second SYN retransmission. */
export const FAILOVER_DELAY_MS = 1_000;
/** The shortest wait for a missing host's ARP or NDP reply. Slow heartbeats may notice the loss only after the failover delay. */
const MIN_PROBE_WAIT_MS = 200;
/** How long to wait at most for a host that has gossiped no wait of its own, as before it has listed the Services. */
export const MAX_DEFAULT_WAIT_MS = 3_000;
/** How often to recheck whether this host is isolated. While it is, the wait for missing hosts does not expire. */
const ISOLATION_RECHECK_MS = 250;

type ProbeResult = PathState['answer'];

export type LivenessEvidence = {
  readonly failureOf: (name: string) => Pick<MemberFailure, 'why' | 'lastSeenAt'> | undefined;
  /** Whether the kernel of host `name` replies to ARP or NDP probes. */
  readonly probeResultOf: (name: string) => ProbeResult;
  /** Whether this host's own network has worked since `at`. If not, this host may be the isolated one. */
  readonly hasReceivedSince: (at: Instant) => boolean;
  readonly ownExitWaits: ExitWaits;
};

type Absence = { end: ExitKind; since: Instant; readonly noticedAt: Instant; isExpired: boolean };

/** What this host remembers of another: its last gossiped facts while lbd ran there, and since when that lbd has been missing. */
type TrackedHost = { readonly lastFacts: Facts; readonly absence?: Absence };

export class AbsentHosts {
  /** The other hosts, by name. Bounded by the number of gossip members. */
  #hostByName: ReadonlyMap<string, TrackedHost> = new Map();
  #deadline: Instant = NEVER;

  /** Returns the other hosts' states. A host whose lbd has just disappeared still counts as usable until its grace period ends. */
  update(others: readonly HostState[], evidence: LivenessEvidence, now: Instant): readonly HostState[] {
    const trackedHosts = new Map<string, TrackedHost>();
    this.#deadline = NEVER;
    const hosts = others.map((host): HostState => {
      const tracked = this.#trackHost(host, evidence, now);
      if (tracked !== undefined) trackedHosts.set(host.name, tracked);
      if (tracked?.absence === undefined || tracked.absence.isExpired) return host;
      return { ...host, isUsable: true, isAbsent: true, facts: tracked.lastFacts };
    });
    this.#hostByName = trackedHosts;
    return hosts;
  }

  /** Names of the hosts whose lbd is missing, but whose routed VIPs do not fail over yet. */
  awaitedHosts(): readonly string[] {
    return [...this.#hostByName].flatMap(([name, { absence }]) => (absence?.isExpired === false ? name : []));
  }

  /** When to call `update()` again. */
  deadline(): Instant {
    return this.#deadline;
  }

  #trackHost(host: HostState, evidence: LivenessEvidence, now: Instant): TrackedHost | undefined {
    const { name, isUsable } = host;
    if (isUsable && !host.facts.isStarting) return { lastFacts: host.facts };
    const failure = isUsable ? undefined : evidence.failureOf(name);
    // If this host has just started and never saw the other host, rely on the failure report from gossip.
    const previous = this.#hostByName.get(name) ?? (failure && { lastFacts: host.facts, absence: undefined });
    if (previous === undefined) return undefined;
    const since = failure?.lastSeenAt ?? now;
    const absence = previous.absence ?? { end: 'silence', since, noticedAt: now, isExpired: false };
    if (failure?.why === 'process-gone') absence.end = 'crash';
    else if (failure?.why === 'restarting' || (isUsable && previous.absence === undefined))
      absence.end = 'restart';
    absence.isExpired ||= failure?.why === 'isolated';
    if (!absence.isExpired) {
      const probeResult = isUsable ? 'yes' : evidence.probeResultOf(name);
      // Nothing has arrived from the network since the other host vanished, so this host may be the isolated one.
      const isIsolated =
        failure === undefined && probeResult === 'unknown' && !evidence.hasReceivedSince(absence.noticedAt);
      if (isIsolated) absence.since = now;
      const waitMs =
        previous.lastFacts[`${absence.end}WaitMs`] ??
        Math.min(evidence.ownExitWaits[absence.end], MAX_DEFAULT_WAIT_MS);
      const until = isIsolated
        ? after(now, ISOLATION_RECHECK_MS)
        : waitDeadlineOf(absence, waitMs, probeResult, now);
      absence.isExpired = now >= until;
      if (!absence.isExpired) this.#deadline = earliest(this.#deadline, until);
    }
    return { lastFacts: previous.lastFacts, absence };
  }
}

function waitDeadlineOf(
  { end, since, noticedAt }: Absence,
  waitMs: number,
  probeResult: ProbeResult,
  now: Instant,
): Instant {
  const waitEnd = after(since, waitMs);
  if (end === 'silence' && probeResult !== 'yes')
    return earliest(waitEnd, latest(after(since, FAILOVER_DELAY_MS), after(noticedAt, MIN_PROBE_WAIT_MS)));
  return probeResult === 'no' ? now : waitEnd;
}
