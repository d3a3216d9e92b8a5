/**
 * Tracks whether addresses answer ARP or NDP on the NIC of their subnet. Optional reactions to a host's failure rely on it (safety rule 15).
 *
 *   yes       the address replied
 *   no        three probes in a row got no reply, while a witness (another machine on the same NIC) did reply
 *   unknown   not probed yet, or no witness replies, so the fault may be on this host's side
 *
 * Probes are ordinary ARP requests and neighbour solicitations, which switches treat like those of clients. They continue while the
 * answer is `no`, and a `no` expires when the witnesses stop replying. `path-check.ts` has the rules for one address. A failover has
 * its own probes (`failover-probes.ts`), because it polls every 5 to 15 ms and must see other standbys' probes.
 */

import { familyOf, type Ip, type Prefix } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import { allowedNicsFor, type HostView, longestMatch } from '../host/nic-selection.ts';
import type { Frame } from '../layer2/layer2-types.ts';
import type { IfIndex } from '../types.ts';
import type { ArpNdpSender } from '../wire/arp-ndp-sender.ts';
import type { FrameRateLimiter } from '../wire/frame-rate-limit.ts';
import { PathCheck, type PathState, REPLY_TIMEOUT_MS, UNKNOWN } from './path-check.ts';

/** For this long after an address stops replying, lbd notifies its watchers of every missed probe. Later it reports only state changes. */
const NOTIFY_WINDOW_MS = 10_000;
/** The minimum probe interval for a host that sends frames but does not reply. It may be unable to receive. */
const MIN_EXPEDITED_GAP_MS = 250;
/** The rate of probes for just-failed hosts that may bypass the ARP rate limit, which a failover uses up. Enough for two hosts at once. */
const URGENT_PROBES_PER_S = 2;
const URGENT_PROBE_BURST = 10;
const LONG_AGO = instant(Number.NEGATIVE_INFINITY);

/** A machine's address, with its MAC if that is known. */
export type Machine = { readonly ip: Ip; readonly mac?: Mac | undefined };

export type Target = Machine & {
  readonly everyMs: number;
  /** True if the host has probably just failed, so clients are waiting. A change of this flag triggers a probe. */
  readonly isUrgent?: boolean;
  /** The NIC to probe on. Defaults to the NIC whose subnet contains the address. */
  readonly ifIndex?: IfIndex;
  /** More machines that lbd can probe to test this host's own link, in addition to the subnet's default ones. */
  readonly witnesses?: readonly Machine[];
  /** Only replies from the machine with this MAC show that the path works, as a switch may keep this host from others. */
  readonly via?: Mac | undefined;
};

/** A watched address that is proven unreachable, for status. */
export type SilentPath = {
  readonly ip: Ip;
  readonly ifIndex: IfIndex;
  readonly silentMs: number;
  readonly users: readonly string[];
};

export type ReachabilityOptions = {
  readonly rateLimiter: FrameRateLimiter;
  readonly host: () => HostView;
  /** Returns other machines in the subnet, whose replies prove that this host's link works. */
  readonly witnesses: (ifIndex: IfIndex, subnet: Prefix) => readonly Machine[];
  /** Returns the MAC last seen for `ip`, so that lbd can probe it by unicast. A reply to a broadcast may come from a switch. */
  readonly macOf: (ip: Ip, ifIndex: IfIndex) => Mac | undefined;
};

/** The state of the test of this host's own link, per NIC and family. lbd probes another machine on the link (a witness) for this. */
type LinkTestState = {
  readonly ifIndex: IfIndex;
  readonly via: Mac | undefined;
  /** When any machine last replied to a unicast probe on this NIC. Broadcasts do not count, because a switch may answer them itself. */
  witnessedAt: Instant;
  /** The machine that lbd last probed to test this host's own link, until it replies. */
  witness: Machine | undefined;
  witnessProbedAt: Instant;
  witnessIndex: number;
};

/** An address that lbd probes for reachability. `path` is the NIC and address family of its last probe. */
type WatchedTarget = { target: Target; readonly check: PathCheck; path?: LinkTestState | undefined };

export class Reachability {
  readonly #options: ReachabilityOptions;
  /** The addresses to probe, by the name of the lbd component that asked for them. Examples are members' and Nodes' addresses. */
  readonly #targetsByWatcher = new Map<string, readonly Target[]>();
  readonly #watchedByIp = new Map<Ip, WatchedTarget>();
  /** Whether other machines reply on each NIC, by NIC, address family and `via`. Bounded by the NICs and the targets. */
  readonly #linkTests = new Map<string, LinkTestState>();
  readonly #urgentBudget = new TokenBucket(URGENT_PROBES_PER_S, URGENT_PROBE_BURST);
  readonly #changedIps = new Set<Ip>();

  constructor(options: ReachabilityOptions) {
    this.#options = options;
  }

  /** Sets the addresses that the component `watcher` wants probed. Watchers of the same address share its probes. */
  watch(watcher: string, targets: readonly Target[], now: Instant): void {
    this.#targetsByWatcher.set(watcher, targets);
    const targetsByIp = Map.groupBy([...this.#targetsByWatcher.values()].flat(), ({ ip }) => ip);
    for (const ip of this.#watchedByIp.keys()) if (!targetsByIp.has(ip)) this.#watchedByIp.delete(ip);
    const vias = new Set(targetsByIp.values().flatMap((same) => same.map(({ via }) => via)));
    for (const [key, { via }] of this.#linkTests)
      if (via !== undefined && !vias.has(via)) this.#linkTests.delete(key);
    for (const [ip, sameIpTargets] of targetsByIp) {
      const everyMs = Math.min(...sameIpTargets.map((each) => each.everyMs));
      const isUrgent = sameIpTargets.some((each) => each.isUrgent);
      const target: Target = Object.assign({}, ...sameIpTargets, { everyMs, isUrgent });
      const existing = this.#watchedByIp.get(ip);
      const check = existing?.check ?? new PathCheck(target.mac, now);
      if ((existing?.target.isUrgent ?? false) !== isUrgent)
        check.expedite(now, existing ? REPLY_TIMEOUT_MS : 0);
      else if (everyMs < (existing?.target.everyMs ?? 0)) check.expedite(now, everyMs);
      this.#watchedByIp.set(ip, { ...existing, target, check });
    }
  }

  /** Probes all watched addresses at once. */
  expedite(now: Instant): void {
    for (const { check } of this.#watchedByIp.values()) check.expedite(now);
  }

  /** The reachability of `ip`; `unknown` if it is not watched. */
  of(ip: Ip): PathState {
    return this.#watchedByIp.get(ip)?.check.state ?? UNKNOWN;
  }

  silent(): readonly SilentPath[] {
    return [...this.#watchedByIp].flatMap(([ip, { check, path }]) => {
      const { answer, silentMs } = check.state;
      if (answer !== 'no' || path === undefined) return [];
      return { ip, ifIndex: path.ifIndex, silentMs, users: this.#watchersOf(new Set([ip])) };
    });
  }

  /** Returns the names of the components to notify: an address that they watch has failed or recovered since the last call. */
  takeChanged(): readonly string[] {
    if (this.#changedIps.size === 0) return [];
    const watchers = this.#watchersOf(this.#changedIps);
    this.#changedIps.clear();
    return watchers;
  }

  /** Handles a received ARP or NDP frame. Returns true if a watched address recovered, or if its next probe is now due earlier. */
  onArpNdpSender(sender: ArpNdpSender, ifIndex: IfIndex, now: Instant): boolean {
    const { ip, mac, kind } = sender;
    const isReply = sender.isReply && !sender.isUnsolicited;
    if (kind !== 'has' || this.#watchedByIp.size === 0) return false;
    for (const tested of isReply ? this.#linkTests.values() : []) {
      if (tested.ifIndex !== ifIndex || tested.witness?.ip !== ip) continue;
      if (tested.witness.mac !== undefined) tested.witnessedAt = now;
      tested.witness = undefined;
    }
    const watched = this.#watchedByIp.get(ip);
    const path = watched?.path;
    if (watched === undefined || path?.ifIndex !== ifIndex) return false;
    const { check, target } = watched;
    const { state: previous, nextAt } = check;
    // Only a reply proves reachability, not an announcement: lbd may announce a VIP that its kernel does not answer for.
    if (isReply && check.onReply(mac, target.everyMs, now)) path.witnessedAt = now;
    if (!isReply && previous.unansweredMs > 0) check.expedite(now, MIN_EXPEDITED_GAP_MS);
    const hasRecovered = previous.unansweredMs > 0 && check.state.answer === 'yes';
    if (hasRecovered) this.#changedIps.add(ip);
    return hasRecovered || check.nextAt < nextAt;
  }

  deadline(): Instant {
    let earliestAt = NEVER;
    for (const { check } of this.#watchedByIp.values())
      earliestAt = earliest(earliestAt, check.timeoutAt, check.nextAt);
    return earliestAt;
  }

  /** Returns the probes to send. The sockets must have been read up to `readSince`, or a queued reply would count as lost. */
  advance(readSince: Instant, now: Instant): readonly Frame[] {
    for (const [ip, { check, path }] of this.#watchedByIp) {
      if (check.timeoutAt > readSince) continue;
      const { answer, silentMs, unansweredMs } = check.state;
      check.onTimeout(path?.witnessedAt ?? LONG_AGO);
      const isRecent = (answer === 'no' ? silentMs : unansweredMs) < NOTIFY_WINDOW_MS;
      if (check.state.unansweredMs > 0 && (isRecent || check.state.answer !== answer))
        this.#changedIps.add(ip);
    }
    const due = [...this.#watchedByIp.values()].filter(({ check }) => check.nextAt <= readSince);
    // Probe first the address that has waited longest, because the rate limit may not allow all probes.
    due.sort((left, right) => left.check.sentAt - right.check.sentAt);
    return due.flatMap((watched) => this.#probe(watched, now));
  }

  /** Returns a probe for the address. May add a probe for another machine, to test this host's link. Having no NIC counts as a miss. */
  #probe(watched: WatchedTarget, now: Instant): readonly Frame[] {
    const { target, check } = watched;
    const { ifIndex, subnet } = findNicAndSubnet(target, this.#options.host());
    if (ifIndex !== undefined && !this.#admitProbe(watched, ifIndex, now)) return [];
    const path = ifIndex && this.#pathOf(ifIndex, target);
    watched.path = path;
    const { to, needsWitness } = check.send(target.everyMs, path?.witnessedAt ?? LONG_AGO, now);
    if (path === undefined) return [];
    const witness = needsWitness && this.#nextWitness(target, path, subnet, now);
    return [{ ip: target.ip, mac: to }, ...(witness ? [witness] : [])].map(({ ip, mac }) => ({
      frame: 'request',
      ip,
      ifIndex: path.ifIndex,
      to: mac,
      isRoutine: true,
    }));
  }

  /** Returns whether the ARP rate limit allows this probe now. If not, postpones the probe. */
  #admitProbe({ target: { ip, isUrgent }, check }: WatchedTarget, ifIndex: IfIndex, now: Instant): boolean {
    const { rateLimiter } = this.#options;
    const frameClass = check.isDecisive ? 'confirm' : 'verify';
    if (rateLimiter.take(frameClass, ifIndex, ip, now)) return true;
    if (isUrgent && check.isDecisive && this.#urgentBudget.takeAll(1, now)) {
      rateLimiter.recordUrgent(ifIndex, ip, now);
      return true;
    }
    check.nextAt = latest(rateLimiter.readyAt(frameClass, ifIndex, ip), after(now, 1));
    return false;
  }

  /** Picks another machine to probe, whose reply shows that this host's link works. Keeps the same machine while it replies. */
  #nextWitness(
    target: Target,
    path: LinkTestState,
    subnet: Prefix | undefined,
    now: Instant,
  ): Machine | undefined {
    if (now < after(path.witnessProbedAt, REPLY_TIMEOUT_MS)) return undefined;
    const { witnesses, macOf, rateLimiter } = this.#options;
    const allWitnesses = [
      ...(subnet === undefined || target.via !== undefined ? [] : witnesses(path.ifIndex, subnet)),
      ...(target.witnesses ?? []),
    ];
    const others = allWitnesses.filter(({ ip }) => ip !== target.ip && this.of(ip).answer !== 'no');
    if (path.witness !== undefined) path.witnessIndex += 1;
    const next = others[path.witnessIndex % others.length];
    path.witness = next && { ip: next.ip, mac: next.mac ?? macOf(next.ip, path.ifIndex) };
    path.witnessProbedAt = now;
    if (path.witness !== undefined) rateLimiter.recordUrgent(path.ifIndex, target.ip, now);
    return path.witness;
  }

  #watchersOf(ips: ReadonlySet<Ip>): readonly string[] {
    return [...this.#targetsByWatcher].flatMap(([watcher, targets]) =>
      targets.some(({ ip }) => ips.has(ip)) ? watcher : [],
    );
  }

  #pathOf(ifIndex: IfIndex, { ip, via }: Target): LinkTestState {
    const key = `${ifIndex} ${familyOf(ip)} ${via}`;
    const initial = { witnessedAt: LONG_AGO, witness: undefined, witnessProbedAt: LONG_AGO, witnessIndex: 0 };
    const path = this.#linkTests.get(key) ?? { ifIndex, via, ...initial };
    this.#linkTests.set(key, path);
    return path;
  }
}

/** Finds the NIC and subnet of a watched address. A NIC that may carry VIPs is preferred to another one in the same subnet. */
function findNicAndSubnet({ ip, ifIndex }: Target, host: HostView) {
  const nics = ifIndex === undefined ? host.nics : host.nics.filter((nic) => nic.ifIndex === ifIndex);
  const match = longestMatch(ip, nics, allowedNicsFor(ip, host)[familyOf(ip)]) ?? longestMatch(ip, nics);
  return { ifIndex: ifIndex ?? match?.nic.ifIndex, subnet: match?.subnet };
}
