import { familyOf, type Ip, type Prefix } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import { allowedFor, type HostView, longestMatch } from '../host/nic-selection.ts';
import type { Frame } from '../layer2/layer2-types.ts';
import type { IfIndex } from '../types.ts';
import type { FramePace } from '../wire/frame-rate-limit.ts';
import type { WireClaim } from '../wire/wire-claims.ts';
import { PathCheck, type PathState, REPLY_WITHIN_MS, UNKNOWN } from './path-check.ts';

/**
 * Answers "does this address reply on the NIC of its subnet?" for every optional reaction (safety rule 15). Pure.
 *
 *   yes       it replied
 *   no        three probes in a row got no reply, while a witness on the same NIC did reply
 *   unknown   it has not been probed yet, or no witness replies, so the fault may be on this host's side
 *
 * Probes are ordinary ARP requests and neighbour solicitations, which switches treat like those of clients. They go on while the answer
 * is `no`, and a `no` expires when the witnesses stop replying. `path-check.ts` has the rules for one address.
 *
 * A failover has its own probes (`failover-probes.ts`), because it polls every 5 to 15 ms and must hear other standbys that probe.
 */

/** Until a silence has lasted this long, its users learn of each unanswered probe. */
const RECENT_MS = 10_000;
/** A silent host that sends frames is probed at most this often. It may be unable to receive. */
const PROMPT_GAP_MS = 250;
/** Urgent probes may exceed the rate that switches allow, because a failover uses it up. Enough for two hosts that die together. */
const URGENT_PER_SECOND = 2;
const URGENT_BURST = 10;
const LONG_AGO = instant(Number.NEGATIVE_INFINITY);

/** A machine's address, with its MAC if that is known. */
export type Station = { readonly ip: Ip; readonly mac?: Mac | undefined };

export type Target = Station & {
  readonly everyMs: number;
  /** The host has probably just failed, so clients wait for the answer. A change of this flag prompts a probe. */
  readonly isUrgent?: boolean;
  /** Default: the NIC whose subnet contains the address. */
  readonly ifIndex?: IfIndex;
  /** In addition to those of `ReachabilityOptions`. */
  readonly witnesses?: readonly Station[];
};

/** A target whose answer is `no`, for status. */
export type SilentPath = {
  readonly ip: Ip;
  readonly ifIndex: IfIndex;
  readonly silentMs: number;
  readonly users: readonly string[];
};

export type ReachabilityOptions = {
  readonly pace: FramePace;
  readonly host: () => HostView;
  /** Other machines in the subnet that should reply. */
  readonly witnesses: (ifIndex: IfIndex, subnet: Prefix) => readonly Station[];
  /** From recent frames. A witness counts only for a unicast probe, so its first reply just gives its MAC. */
  readonly macOf: (ip: Ip, ifIndex: IfIndex) => Mac | undefined;
};

/** One address family on one NIC. */
type Path = {
  readonly ifIndex: IfIndex;
  /** When a unicast probe last got a reply. A switch may reply to a broadcast by itself. */
  witnessedAt: Instant;
  /** The witness whose reply is outstanding. */
  witness: Station | undefined;
  witnessProbedAt: Instant;
  witnessTurn: number;
};

/** `path`: that of the last probe. */
type Watched = { target: Target; readonly check: PathCheck; path?: Path | undefined };

export class Reachability {
  readonly #options: ReachabilityOptions;
  /** Users bound their targets: by the members, the Nodes, or a few VIPs of each neighbour. */
  readonly #users = new Map<string, readonly Target[]>();
  readonly #watched = new Map<Ip, Watched>();
  /** Bounded by the NICs that lbd has used. */
  readonly #paths = new Map<string, Path>();
  readonly #urgent = new TokenBucket(URGENT_PER_SECOND, URGENT_BURST);
  readonly #changed = new Set<Ip>();

  constructor(options: ReachabilityOptions) {
    this.#options = options;
  }

  /** Replaces the targets of one user. Users share the probes of a common target. */
  watch(user: string, targets: readonly Target[], now: Instant): void {
    this.#users.set(user, targets);
    const all = Map.groupBy([...this.#users.values()].flat(), ({ ip }) => ip);
    for (const ip of this.#watched.keys()) if (!all.has(ip)) this.#watched.delete(ip);
    for (const [ip, same] of all) {
      const everyMs = Math.min(...same.map((each) => each.everyMs));
      const isUrgent = same.some((each) => each.isUrgent);
      const target: Target = Object.assign({}, ...same, { everyMs, isUrgent });
      const known = this.#watched.get(ip);
      const check = known?.check ?? new PathCheck(target.mac, now);
      if ((known?.target.isUrgent ?? false) !== isUrgent) check.prompt(now, known ? REPLY_WITHIN_MS : 0);
      this.#watched.set(ip, { ...known, target, check });
    }
  }

  /** `unknown` for an address that nobody watches. */
  of(ip: Ip): PathState {
    return this.#watched.get(ip)?.check.state ?? UNKNOWN;
  }

  silent(): readonly SilentPath[] {
    return [...this.#watched].flatMap(([ip, { check, path }]) => {
      const { answer, silentMs } = check.state;
      if (answer !== 'no' || path === undefined) return [];
      return { ip, ifIndex: path.ifIndex, silentMs, users: this.#usersOf(new Set([ip])) };
    });
  }

  /** The users with a target that has stopped replying or recovered since the last call. */
  takeChanged(): readonly string[] {
    if (this.#changed.size === 0) return [];
    const users = this.#usersOf(this.#changed);
    this.#changed.clear();
    return users;
  }

  /** Takes any ARP or NDP frame. Returns whether `takeChanged()` has news, or `deadline()` is earlier now. */
  heard(claim: WireClaim, ifIndex: IfIndex, now: Instant): boolean {
    const { ip, mac, kind } = claim;
    const isReply = claim.isReply && !claim.isUnsolicited;
    const path = kind === 'has' && this.#watched.size > 0 && this.#paths.get(pathKey(ifIndex, ip));
    if (!path) return false;
    if (isReply && path.witness?.ip === ip) {
      if (path.witness.mac !== undefined) path.witnessedAt = now;
      path.witness = undefined;
    }
    const watched = this.#watched.get(ip);
    if (watched?.path !== path) return false;
    const { check, target } = watched;
    const { state: before, nextAt } = check;
    // Only a reply counts: lbd may announce a VIP that its kernel does not answer for.
    if (isReply && check.replied(mac, target.everyMs, now)) path.witnessedAt = now;
    if (!isReply && before.unansweredMs > 0) check.prompt(now, PROMPT_GAP_MS);
    const hasRecovered = before.unansweredMs > 0 && check.state.answer === 'yes';
    if (hasRecovered) this.#changed.add(ip);
    return hasRecovered || check.nextAt < nextAt;
  }

  deadline(): Instant {
    let first = NEVER;
    for (const { check } of this.#watched.values()) first = earliest(first, check.timeoutAt, check.nextAt);
    return first;
  }

  /** Returns the probes to send. The sockets must have been read after `readSince`, or a queued reply would count as silence. */
  advance(readSince: Instant, now: Instant): readonly Frame[] {
    for (const [ip, { check, path }] of this.#watched) {
      if (check.timeoutAt > readSince) continue;
      const { answer, silentMs, unansweredMs } = check.state;
      check.timedOut(path?.witnessedAt ?? LONG_AGO);
      const isRecent = (answer === 'no' ? silentMs : unansweredMs) < RECENT_MS;
      if (check.state.unansweredMs > 0 && (isRecent || check.state.answer !== answer)) this.#changed.add(ip);
    }
    const due = [...this.#watched.values()].filter(({ check }) => check.nextAt <= readSince);
    // When frames are scarce, the target that has waited longest goes first.
    due.sort((left, right) => left.check.sentAt - right.check.sentAt);
    return due.flatMap((watched) => this.#probe(watched, now));
  }

  /** Without a NIC for the address, the probe is not sent and counts as unanswered. */
  #probe(watched: Watched, now: Instant): readonly Frame[] {
    const { target, check } = watched;
    const { ifIndex, subnet } = locate(target, this.#options.host());
    if (ifIndex !== undefined && !this.#takeRoom(watched, ifIndex, now)) return [];
    const path = ifIndex && this.#pathOf(ifIndex, target.ip);
    watched.path = path;
    const { to, needsWitness } = check.send(target.everyMs, path?.witnessedAt ?? LONG_AGO, now);
    if (path === undefined) return [];
    const witness = needsWitness && subnet && this.#nextWitness(target, path, subnet, now);
    return [{ ip: target.ip, mac: to }, ...(witness ? [witness] : [])].map(({ ip, mac }) => ({
      frame: 'request',
      ip,
      ifIndex: path.ifIndex,
      to: mac,
      isRoutine: true,
    }));
  }

  /** Takes room for one frame, or postpones the probe. */
  #takeRoom({ target: { ip, isUrgent }, check }: Watched, ifIndex: IfIndex, now: Instant): boolean {
    const { pace } = this.#options;
    const need = check.isDecisive ? 'check' : 'verify';
    if (pace.take(need, ifIndex, ip, now)) return true;
    if (isUrgent && check.isDecisive && this.#urgent.takeAll(1, now)) {
      pace.sent(ifIndex, ip, now);
      return true;
    }
    check.nextAt = latest(pace.readyAt(need, ifIndex, ip), after(now, 1));
    return false;
  }

  /** Stays with a witness as long as it replies. One probe serves all targets on the path. */
  #nextWitness(target: Target, path: Path, subnet: Prefix, now: Instant): Station | undefined {
    if (now < after(path.witnessProbedAt, REPLY_WITHIN_MS)) return undefined;
    const { witnesses, macOf, pace } = this.#options;
    const all = [...witnesses(path.ifIndex, subnet), ...(target.witnesses ?? [])];
    const others = all.filter(({ ip }) => ip !== target.ip && this.of(ip).answer !== 'no');
    if (path.witness !== undefined) path.witnessTurn += 1;
    const next = others[path.witnessTurn % others.length];
    path.witness = next && { ip: next.ip, mac: next.mac ?? macOf(next.ip, path.ifIndex) };
    path.witnessProbedAt = now;
    if (path.witness !== undefined) pace.sent(path.ifIndex, target.ip, now);
    return path.witness;
  }

  #usersOf(ips: ReadonlySet<Ip>): readonly string[] {
    return [...this.#users].flatMap(([user, targets]) => (targets.some(({ ip }) => ips.has(ip)) ? user : []));
  }

  #pathOf(ifIndex: IfIndex, ip: Ip): Path {
    const key = pathKey(ifIndex, ip);
    const unused = { witnessedAt: LONG_AGO, witness: undefined, witnessProbedAt: LONG_AGO, witnessTurn: 0 };
    const path = this.#paths.get(key) ?? { ifIndex, ...unused };
    this.#paths.set(key, path);
    return path;
  }
}

/** A NIC that carries VIPs goes before another one with the same subnet. */
function locate({ ip, ifIndex }: Target, host: HostView) {
  const nics = ifIndex === undefined ? host.nics : host.nics.filter((nic) => nic.ifIndex === ifIndex);
  const match = longestMatch(ip, nics, allowedFor(ip, host)[familyOf(ip)]) ?? longestMatch(ip, nics);
  return { ifIndex: ifIndex ?? match?.nic.ifIndex, subnet: match?.subnet };
}

function pathKey(ifIndex: IfIndex, ip: Ip): string {
  return `${ifIndex} ${familyOf(ip)}`;
}
