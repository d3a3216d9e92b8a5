/**
 * What this host remembers of each port of a VIP, from the observer's reports: when clients were answered, and whether probes work there.
 * It decides which reports are worth a probe. A scanner, a syslog server and a port with bursts of clients must not cause probes for ever.
 *
 *   the observer shows                                       lbd
 *   clients of a TCP port go unanswered                      checks that port
 *   the same, on a port that probes cannot judge             checks ports of two namespaces instead, ever more rarely
 *   this host stops forwarding a UDP port's datagrams        does the same, counted apart
 *   a busy port falls silent                                 checks it, because the observer misses drops before the IP layer
 *   a port's first answer                                    probes it once. If that is lost, and again later, probes are no evidence there
 */

import { FlapDamper } from '../../lib/flap-damper.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import { IPPROTO_TCP } from '../../sys/constants.ts';
import { type PortSighting, type VipPort, vipPortKey } from '../common/observer.ts';

/** A single attempt may be waiting for a slow server. But a rejected client does not repeat it, and the next one may come much later. */
const SINGLE_WAIT_MS = 2_000;
/** A check that begins after this time has its first long series of probes done when an early verdict is due. */
export const MIN_WAIT_MS = 800;
/** Older attempts may be those of a stranger, long before a fault. The observer is read about this often. */
const MAX_WAIT_MS = 1_100;
/** A port is busy if this many reads have each shown a new answer. */
const BUSY_READS = 3;
/** The check of a busy port begins within this time of its last answer, even if only its silence is noticed. */
const BUSY_GAP_MS = 6_000;
/** How long a busy port must be silent for a check: the first and the second time within an hour. After that, silence says nothing. */
export const SILENCES_MS = [3_000, 12_000];
export const FORGIVE_AFTER_MS = 3_600_000;
/** A port's one probe is tried again after this time if it could not be sent, or showed nothing. */
const TRY_AGAIN_MS = 60_000;
/** How often the failing clients of a port that probes cannot judge may cause probes of others. */
const DETOUR_DAMPING = {
  firstDelay: 5_000,
  factor: 8,
  maxDelay: Number.POSITIVE_INFINITY,
  expiryMs: FORGIVE_AFTER_MS,
};
/** A TCP answer this recent shows that the host forwards, or that its clients will soon begin a check. Its pod may be local, though. */
const RECENT_MS = 3_000;
/** Clients that fail within this time of a port's last answer are probably no strangers. */
const STOPPED_MS = 60_000;

export type FailingPortSighting = VipPort & { readonly since: Instant };

export function tcpPortOf({ ip, port }: Pick<VipPort, 'ip' | 'port'>): VipPort {
  return { ip, protocol: IPPROTO_TCP, port };
}

type PortRecord = {
  readonly port: VipPort;
  answeredAt?: Instant;
  busyReads: number;
  /** The last answer that came while the port was busy. */
  busyAt?: Instant;
  silences?: { readonly count: number; readonly lastAt: Instant };
  /** `work`: a probe has been answered. A time: probes were lost then, although the port worked. */
  probes?: 'work' | Instant | undefined;
  /** Whether a client was answered between two lost probes. Otherwise their refusal is only an assumption. */
  isRefusalSeen?: boolean;
  /** When the port's one probe was last tried. */
  triedAt?: Instant | undefined;
  /** When it was lost. */
  lostAt?: Instant | undefined;
  /** When the observer last showed that the port's datagrams leave for a pod. */
  forwardedAt?: Instant;
  detours?: FlapDamper;
  /** For datagrams that this host no longer forwards. A server that never answers does not use these up. */
  dropDetours?: FlapDamper;
};

export class PortRecords {
  /** At most one for each watched port, by `vipPortKey()`. */
  readonly #records = new Map<string, PortRecord>();
  /** The unanswered ports of the last read, as they were last passed on. */
  #unanswered = new Map<string, PortSighting | undefined>();
  #forwardedReadAt = instant(0);
  /** When any TCP port last answered through this host. */
  readonly answeredAt: Record<Family, Instant> = { v4: instant(0), v6: instant(0) };
  /** When to read the unanswered ports again, because some have not waited long enough. */
  deadline = NEVER;

  retain(watched: ReadonlyMap<string, unknown>): void {
    for (const key of this.#records.keys()) if (!watched.has(key)) this.#records.delete(key);
  }

  /** Returns the ports on which further clients have gone unanswered. */
  readUnanswered(sightings: readonly PortSighting[], now: Instant): readonly FailingPortSighting[] {
    const before = this.#unanswered;
    [this.#unanswered, this.deadline] = [new Map(), NEVER];
    return sightings.flatMap((sighting) => {
      const { attempts, at, ...port } = sighting;
      const key = vipPortKey(port);
      const last = before.get(key);
      const dueAt = after(at, attempts > 1 ? MIN_WAIT_MS : SINGLE_WAIT_MS);
      const isDue = now >= dueAt;
      if (!isDue) this.deadline = earliest(this.deadline, dueAt);
      this.#unanswered.set(key, isDue ? sighting : last);
      const isNews = last === undefined || attempts !== last.attempts || at > after(last.at, MIN_WAIT_MS);
      return isDue && isNews ? { ...port, since: latest(at, after(now, -MAX_WAIT_MS)) } : [];
    });
  }

  /** Returns the TCP ports that should get their one probe, and those that were busy and have fallen silent. */
  readAnswered(sightings: readonly PortSighting[], now: Instant) {
    const untested: VipPort[] = [];
    for (const { ip, protocol, port, at } of sightings) {
      const record = this.#recordOf({ ip, protocol, port });
      // The same answer's time differs by a few milliseconds between two reads.
      if (at > after(record.answeredAt ?? instant(0), 100)) record.busyReads += 1;
      if (record.busyReads >= BUSY_READS) record.busyAt = at;
      this.noteAnswer(record.port, at);
      if (protocol === IPPROTO_TCP && needsFirstProbe(record, at)) untested.push(record.port);
    }
    const silent = this.#records
      .values()
      .filter((record) => record.busyReads > 0 && hasFallenSilent(record, now));
    return { untested, silent: Array.from(silent, ({ port }) => port) };
  }

  readForwarded(ports: readonly VipPort[], now: Instant): void {
    this.#forwardedReadAt = now;
    for (const port of ports) this.#recordOf(port).forwardedAt = now;
  }

  noteAnswer(port: VipPort, at: Instant): void {
    const record = this.#recordOf(port);
    record.answeredAt = latest(record.answeredAt ?? at, at);
    const family = familyOf(port.ip);
    if (port.protocol === IPPROTO_TCP) this.answeredAt[family] = latest(this.answeredAt[family], at);
  }

  /** Whether the port kept answering until shortly before this time. */
  wasBusyUntil(port: VipPort, at: Instant): boolean {
    const busyAt = this.#records.get(vipPortKey(port))?.busyAt;
    return busyAt !== undefined && at <= after(busyAt, BUSY_GAP_MS);
  }

  /** The VIPs that have answered a client or a probe after this time. */
  vipsAnsweredSince(since: Instant): ReadonlySet<Ip> {
    const answered = this.#records.values().filter(({ answeredAt = 0 }) => answeredAt > since);
    return new Set(answered.map(({ port }) => port.ip));
  }

  /** The TCP ports that have had an answer, the most recent first. A probe there wakes no sleeping application. */
  recentPorts(family: Family): readonly VipPort[] {
    const known = [...this.#records.values()].filter(
      ({ port, probes }) => probes === 'work' && familyOf(port.ip) === family,
    );
    return known
      .sort((left, right) => (right.answeredAt ?? 0) - (left.answeredAt ?? 0))
      .map(({ port }) => port);
  }

  /** `refused`: the port works for clients, but not for probes, as with a NetworkPolicy that admits no node. */
  probesAt(port: VipPort): 'work' | 'refused' | 'unknown' {
    const probes = this.#records.get(vipPortKey(port))?.probes;
    return typeof probes === 'number' ? 'refused' : (probes ?? 'unknown');
  }

  setProbes(port: VipPort, result: ReturnType<PortRecords['probesAt']>, now: Instant): void {
    const record = this.#recordOf(port);
    record.probes = { work: 'work' as const, refused: now, unknown: undefined }[result];
    [record.triedAt, record.lostAt, record.isRefusalSeen] = [undefined, undefined, false];
  }

  /** Whether the port is known to answer clients while it loses probes. */
  refusesOnlyProbes(port: VipPort): boolean {
    const { probes, answeredAt = 0, isRefusalSeen = false } = this.#records.get(vipPortKey(port)) ?? {};
    return typeof probes === 'number' && (isRefusalSeen || answeredAt > probes);
  }

  /** A fault may have begun just after the client's answer. So the port refuses probes only if that repeats after a further answer. */
  noteLostProbe(port: VipPort, now: Instant): void {
    const record = this.#recordOf(port);
    if (record.lostAt === undefined) [record.triedAt, record.lostAt] = [undefined, now];
    else {
      this.setProbes(port, 'refused', now);
      record.isRefusalSeen = true;
    }
  }

  noteFirstProbe(port: VipPort, now: Instant): void {
    this.#recordOf(port).triedAt = now;
  }

  hasStoppedAnswering(port: FailingPortSighting): boolean {
    const answeredAt = this.#records.get(vipPortKey(port))?.answeredAt;
    return answeredAt !== undefined && port.since <= after(answeredAt, STOPPED_MS);
  }

  /** Whether the failing clients of a port that probes cannot judge may have other ports probed now. Counts that if so. */
  takeDetour(port: FailingPortSighting, now: Instant): boolean {
    const forwardsOthers = this.answeredAt[familyOf(port.ip)] > earliest(port.since, after(now, -RECENT_MS));
    if (forwardsOthers && !this.hasStoppedAnswering(port)) return false;
    const record = this.#recordOf(port);
    const { forwardedAt = NEVER, answeredAt = 0 } = record;
    const isDropped = forwardedAt < this.#forwardedReadAt;
    const kind = isDropped ? 'dropDetours' : 'detours';
    const detours = record[kind] ?? new FlapDamper(DETOUR_DAMPING);
    record[kind] = detours;
    if ((isDropped ? forwardedAt : answeredAt) > detours.stableSince) detours.resetIfExpired(now);
    if (detours.flaps > 0 && now < after(detours.stableSince, detours.delay)) return false;
    detours.recordFlap();
    detours.stableSince = now;
    return true;
  }

  #recordOf(port: VipPort): PortRecord {
    return this.#records.getOrInsertComputed(vipPortKey(port), () => ({
      port: { ip: port.ip, protocol: port.protocol, port: port.port },
      busyReads: 0,
    }));
  }
}

/** A policy may change, so a port that has refused probes gets another one now and then. */
function needsFirstProbe({ probes, triedAt, lostAt }: PortRecord, answeredAt: Instant): boolean {
  if (probes === 'work' || (triedAt !== undefined && answeredAt < after(triedAt, TRY_AGAIN_MS))) return false;
  if (lostAt !== undefined) return answeredAt > lostAt;
  return probes === undefined || answeredAt > after(probes, FORGIVE_AFTER_MS);
}

/** Also ends the port's run of busy reads. */
function hasFallenSilent(record: PortRecord, now: Instant): boolean {
  const { port, answeredAt = now, busyReads, silences } = record;
  const count = silences !== undefined && now < after(silences.lastAt, FORGIVE_AFTER_MS) ? silences.count : 0;
  const silenceMs = SILENCES_MS[count];
  if (now < after(answeredAt, silenceMs ?? 0)) return false;
  record.busyReads = 0;
  if (busyReads < BUSY_READS || silenceMs === undefined || port.protocol !== IPPROTO_TCP) return false;
  record.silences = { count: count + 1, lastAt: now };
  return true;
}
