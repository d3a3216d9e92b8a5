import { createHash } from 'node:crypto';
import { closeSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import type { BgpConfig, BgpPeerConfig } from '../../config/types.ts';
import { LbdError } from '../../lib/errors.ts';
import {
  FAMILY_BITS,
  FAMILY_NAMES,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  ipFromNumber,
  prefixContains,
} from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { sourceTowards } from '../../sys/sockets/source-address.ts';
import { GRACEFUL_SHUTDOWN, PEER_DE_CONFIGURED } from '../constants.ts';
import type { SessionEnd, SessionState } from '../fsm.ts';
import { cease } from '../notification.ts';
import type { OwnOpen, PeerOpen } from '../open.ts';
import {
  type ExcludedPeer,
  excludedPeers,
  followedGateways,
  type Gateway,
  type HostSeen,
  isGateway,
  isLinkLocal,
  isSameRouter,
  isSameSession,
  type PeerProblem,
  type PeerTarget,
  peersOf,
  unselectedSessions,
  withOwnName,
} from '../peers.ts';
import type { BfdSessionRestartState, PeerRestartState, RestartState } from '../restart-state.ts';
import { RESTART_BFD_MS, type Retention, retentionOf } from '../retention.ts';
import type { AdvertisableRoute } from '../routes.ts';
import { type ExportDecision, PeerRules, type SelectorResult, type Subject, UNKNOWN } from '../rules.ts';
import { selectsNode } from '../selectors.ts';
import type {
  Asn,
  BgpError,
  NextHops,
  PeerReach,
  Route,
  RouteAttributes,
  Session,
  Unsent,
} from '../types.ts';
import { type BfdChange, BfdSessions, type BfdTarget } from './bfd-thread.ts';
import type { ConnectionTarget } from './connection.ts';
import { OtherSpeakers, type SessionEnds } from './other-programs.ts';
import { PeerSession } from './peer-session.ts';

/**
 * The BGP speaker of this host. It has a session with each peer and announces the routes of the plan as the rules say. The
 * configuration and the state of the host decide which peers there are. A session stays while its OPEN would be the same.
 */

export type SpeakerOptions = {
  readonly hostName: string;
  /** The index of the NIC with this name; 0 when there is none. */
  readonly ifIndexOf: (nic: string) => number;
  /** Throws when the file cannot be read, or others can read it. */
  readonly readPassword: (file: string) => Uint8Array;
  readonly logger: Logger;
  readonly random: () => number;
  /** The state of a session changed, or whether its peer is a former gateway. */
  readonly onChange: () => void;
  /** A peer was sent new routes or withdrawals. */
  readonly onAdvertised: () => void;
  /** The addresses of Services that the kernel of this host has. */
  readonly held: () => ReadonlySet<Ip>;
  /** The state that the previous lbd left, and the descriptors of its connections by `connectionName()`. */
  readonly restartState: RestartState;
  readonly descriptors: ReadonlyMap<string, number>;
};

type Peer = {
  readonly target: PeerTarget;
  readonly session: PeerSession;
  readonly rules: PeerRules;
  /** The index of the NIC, for a link-local address; 0 otherwise. */
  readonly scopeId: number;
  /** Routes that the peer does not get, because it has no room for them (`max_prefixes`). */
  excess: ReadonlySet<string>;
  /** The routes that the peer had from the previous lbd. */
  readonly before: readonly Route[];
  /** The BFD session as it was when the host last had the session's own address. */
  bfd: BfdTarget | undefined;
  /** When its session was last seen up; undefined: never. */
  readonly upAt: Instant | undefined;
  /** It was a gateway of this host, and another one has replaced it. */
  readonly isFormer: boolean;
  /** Its `node_selector` no longer matches, and the session ends at this time. */
  readonly endsAt: Instant | undefined;
  /** Routes that it has although this node now leaves them to other nodes, and when each is withdrawn. */
  fading: ReadonlyMap<string, Instant>;
};

/** The state of a peer, for status. */
export type PeerView = {
  readonly name: string;
  /** Its `[[bgp.peer]]`, by position; undefined when that is gone. */
  readonly position: number | undefined;
  readonly address: Ip;
  /** The ASN that the peer must have; undefined: any. */
  readonly asn: number | undefined;
  readonly state: SessionState;
  /** How many sessions came up. One that was continued from the previous lbd does not count. */
  readonly sessions: number;
  readonly advertised: Readonly<Record<Family, number>>;
  readonly bfd:
    | {
        /** `off`: the peer has switched it off. */
        readonly state: 'down' | 'init' | 'up' | 'off';
        readonly intervalMs: number;
        readonly problem: string | undefined;
      }
    | undefined;
  /** Why the peer does not get all routes that the rules allow. */
  readonly shortages: readonly string[];
  /** What prevents a connection, in addition to the error of the last attempt. */
  readonly obstacle: string | undefined;
};

/** Whether a peer has a route of this host, and why or why not. */
export type RouteExport = {
  readonly peer: string;
  /** The peer has the route from this host, by the messages that lbd sent. */
  readonly isAdvertised: boolean;
  /** The result of the rules. */
  readonly verdict: ExportDecision;
  readonly selector?: SelectorResult | undefined;
  /** Why the peer does not have it although the rules allow it: `it takes no IPv6 routes`. */
  readonly obstacle: string | undefined;
};

/** RFC 8326: how long a host still serves while routers move to other paths, after a drain or a change of labels. */
export const LEAVING_MS = 5_000;
/** A new number of endpoints moves connections to other hosts. So lbd announces one for a route at most this often. */
const WEIGHT_PAUSE_MS = 10_000;

export class Speaker {
  readonly #options: SpeakerOptions;
  readonly #bfd: BfdSessions;
  readonly #peers = new Map<string, Peer>();
  readonly #otherSpeakers = new OtherSpeakers();
  /** Sessions of the previous lbd that no session here has continued yet. */
  readonly #restartState: Map<string, PeerRestartState>;
  readonly #descriptors: Map<string, number>;
  readonly #unclaimedTimer = setTimeout(() => this.#closeUnclaimed(), UNCLAIMED_MS);
  readonly #weights = new Map<string, { readonly endpoints: number; readonly at: Instant }>();
  readonly #weightTimer = new DeadlineTimer(() => this.#advertiseAll());
  #config: BgpConfig | undefined;
  #host: HostSeen | undefined;
  /** The gateways that are peers: those of the host, or the last ones while its default route is away. */
  #gateways: readonly Gateway[] = [];
  /** Ends the wait for the default route of IPv4 on a host that has only one of IPv6. */
  readonly #gatewayTimer = new DeadlineTimer(() => this.#forgetGateways());
  /** Looks again whether former gateways answer. */
  readonly #formerTimer = new DeadlineTimer(() => this.#updateAgain());
  /** Ends sessions with peers that no longer select this node. */
  readonly #endTimer = new DeadlineTimer(() => this.#updateAgain());
  readonly #fadeTimer = new DeadlineTimer(() => this.#advertiseAll());
  #excluded: readonly ExcludedPeer[] = [];
  #routerId: Ip | undefined;
  #problems: readonly PeerProblem[] = [];
  #remainingBfd: readonly BfdSessionRestartState[];
  /** Undefined until the first call of `advertise()`. */
  #routes: ReadonlyMap<string, AdvertisableRoute> | undefined;
  #isLeaving = false;
  #isEarly = false;
  /** Passwords by file, as read for this configuration. After a failure, `update()` tries again. */
  readonly #passwords = new Map<string, Uint8Array>();
  /** BFD sessions that the previous lbd began, until the first change of each. */
  readonly #resumedBfd: Set<string>;
  readonly #leaving = new WeakMap<RouteAttributes, RouteAttributes>();

  constructor(options: SpeakerOptions) {
    this.#options = options;
    this.#restartState = new Map(options.restartState.peers.map((peer) => [peer.key, peer]));
    this.#descriptors = new Map(options.descriptors);
    this.#remainingBfd = options.restartState.bfd;
    this.#resumedBfd = new Set(options.restartState.bfd.map(({ key }) => key));
    this.#bfd = new BfdSessions({
      random: options.random,
      onChange: (key, change) => this.#bfdChanged(key, change),
      onThrow: (thrown) => {
        throw thrown;
      },
    });
  }

  /** Sets the peers of this host. Call this again when the configuration or the host changed. */
  update(config: BgpConfig, host: HostSeen): void {
    this.#followGateways(config, host.gateways);
    const seen = { ...host, gateways: this.#gateways };
    const { targets, problems, shadowed } = peersOf(config, seen, (target) => this.#sourceOf(target));
    const failures: PeerProblem[] = [];
    if (config !== this.#config) this.#passwords.clear();
    this.#config = config;
    this.#host = host;
    const wanted = new Map(targets.map((target) => [this.#sessionKey(target), target]));
    this.#keepUnselected(unselectedSessions(config, seen), wanted);
    for (const [key, { target }] of this.#peers)
      if (!wanted.has(key) && this.#isOnlyAway(target, targets)) wanted.set(key, target);
    const former = this.#formerGateways(wanted);
    for (const [key, target] of former) wanted.set(key, target);
    for (const [key, { target, session }] of this.#peers) {
      if (wanted.has(key)) continue;
      // If another session with the same router replaces this one, send no NOTIFICATION: then the router keeps the routes
      // until the new session has announced them.
      const isReplaced = [...wanted].some(
        ([otherKey, other]) => isSameRouter(other, target) && !this.#peers.has(otherKey),
      );
      const isConfigured = config.peers.some((peer) => isDeepStrictEqual(peer, target.config));
      const why =
        this.#selects(target) === false
          ? 'its node_selector no longer matches this node'
          : isConfigured
            ? 'this host has a different router now'
            : 'removed from the configuration';
      session.stop(isReplaced ? undefined : cease(PEER_DE_CONFIGURED, why));
      this.#peers.delete(key);
    }
    for (const [key, target] of wanted) {
      const known = this.#peers.get(key);
      const isSame =
        known?.rules.isOf(config.rules, host.labels) === true && known.target.ruleName === target.ruleName;
      const rules = isSame
        ? known.rules
        : new PeerRules(config.rules, this.#options.hostName, target.ruleName, host.labels);
      const before = known?.before ?? this.#restartState.get(key)?.told ?? [];
      const scopeId = this.#scopeOf(target.nic) || (known?.scopeId ?? 0);
      const connection = this.#connectionOf(target);
      // Without a readable password, a session continues with the one that it has, and no new session starts.
      if (!connection.ok) failures.push({ name: target.name, problem: connection.error });
      // The kernel binds a connection to the index of the NIC. If the NIC returned with another index, the connection is dead.
      let session = known?.scopeId === scopeId ? known.session : undefined;
      if (session === undefined) known?.session.stop(undefined);
      if (connection.ok) {
        session?.reconfigure(target.name, connection.value, target.config.maxPrefixes);
        session ??= this.#start(key, target, connection.value);
      }
      if (session === undefined) {
        this.#peers.delete(key);
        continue;
      }
      const bfd = known?.bfd;
      const isFormer = former.has(key);
      // A former gateway of the previous lbd has the hold time to answer this one.
      const upAt = lastUp(session, known?.upAt) ?? (isFormer ? bootTimeMs() : undefined);
      const isEnding = this.#selects(target) === false;
      const endsAt = isEnding ? (known?.endsAt ?? after(bootTimeMs(), LEAVING_MS)) : undefined;
      const kept = { before, bfd, upAt, endsAt, fading: known?.fading ?? NOT_FADING };
      this.#peers.set(key, { target, rules, session, scopeId, excess: NO_KEYS, isFormer, ...kept });
      session.hostChanged();
      if (known !== undefined && known.isFormer !== isFormer) this.#options.onChange();
    }
    const peers = [...this.#peers.values()];
    this.#endTimer.set(peers.reduce((next, { endsAt = NEVER }) => earliest(next, endsAt), NEVER));
    const excluded = excludedPeers(config, seen);
    // A session that the previous lbd had shows which of the peers is this node's.
    const isWaiting = host.labels === undefined && peers.every(({ target }) => this.#selects(target));
    const waiting = new Map(isWaiting ? excluded.map(({ name, reason }) => [name, reason]) : []);
    for (const { target } of peers) waiting.delete(target.name);
    this.#excluded = [...(host.labels === undefined ? [] : excluded), ...shadowed];
    this.#problems = [
      ...problems,
      ...failures,
      ...waiting.entries().map(([name, problem]) => ({ name, problem })),
    ];
    this.#bfd.set(this.#bfdTargets(), this.#remainingBfd);
    this.#remainingBfd = this.#remainingBfd.filter(({ key }) => this.#bfd.state(key) === undefined);
    this.#advertiseAll();
  }

  /**
   * Adds to `wanted` the sessions of this lbd or the previous one whose `node_selector` does not match: until routers had time to
   * prefer other nodes, or for as long as the labels are unknown.
   */
  #keepUnselected(unselected: readonly PeerTarget[], wanted: Map<string, PeerTarget>): void {
    for (const first of unselected) {
      const key = this.#sessionKey(first);
      const known = this.#peers.get(key);
      const isKept =
        known === undefined ? this.#restartState.has(key) : bootTimeMs() < (known.endsAt ?? NEVER);
      if (!isKept) continue;
      // Several peers may describe this session. It keeps the settings that it has.
      const target =
        unselected.find((each) => each.key === first.key && each.config === known?.target.config) ?? first;
      const others = [...wanted.values()];
      if (!this.#clashes(target, others)) wanted.set(key, withOwnName(target, others));
    }
  }

  /** Whether the peer's `node_selector` allows this host; undefined while the labels are unknown. */
  #selects({ config }: PeerTarget): boolean | undefined {
    return selectsNode(config.nodeSelector, this.#host?.labels);
  }

  /**
   * An IPv6 gateway replaces one of IPv4 only after the hold time, because a host whose NIC or DHCP client restarts gets its
   * IPv4 default route back later than that of IPv6. A session that lost its own address does not outlive this time either.
   */
  #followGateways({ peers }: BgpConfig, now: readonly Gateway[]): void {
    this.#gateways = followedGateways(this.#gateways, now);
    const isWaiting = this.#gateways !== now && now.length > 0;
    if (!isWaiting) this.#gatewayTimer.set(NEVER);
    else if (this.#gatewayTimer.at === NEVER)
      this.#gatewayTimer.set(after(bootTimeMs(), Math.max(0, ...peers.map(({ holdTimeMs }) => holdTimeMs))));
  }

  #forgetGateways(): void {
    this.#gateways = [];
    this.#updateAgain();
  }

  #updateAgain(): void {
    if (this.#config !== undefined && this.#host !== undefined) this.update(this.#config, this.#host);
  }

  /**
   * The gateways before those in `wanted`. They stay peers for as long as they answer, and for the hold time after that, because
   * their routes are in use. Until the new gateway has a session they stay in any case: it may be no BGP speaker at all.
   */
  #formerGateways(wanted: ReadonlyMap<string, PeerTarget>): ReadonlyMap<string, PeerTarget> {
    const now = bootTimeMs();
    const former = new Map(this.#inheritedGateways(wanted));
    for (const { target: known, session, upAt, isFormer } of this.#peers.values()) {
      const isConfigured = this.#config?.peers.some((peer) => isDeepStrictEqual(peer, known.config)) === true;
      if (!isGateway(known.config) || !(isConfigured || isFormer) || this.#selects(known) === false) continue;
      const target = isConfigured ? known : this.#withPresentSettings(known);
      if (target === undefined) continue;
      const { config, address, nic } = target;
      const seenAt = lastUp(session, upAt);
      // A router has one session with this host, also when its settings changed.
      const isWanted = [...wanted.values()].some((each) => each.address === address && each.nic === nic);
      if (isWanted || seenAt === undefined) continue;
      const hasOther = [...wanted].some(
        ([other, each]) => isDeepStrictEqual(each.config, config) && isEstablished(this.#peers.get(other)),
      );
      if (!hasOther || now <= after(seenAt, config.holdTimeMs))
        former.set(this.#sessionKey(target), asFormer(target));
    }
    const holdTimes = [...former.values()].map(({ config }) => config.holdTimeMs);
    this.#formerTimer.set(former.size === 0 ? NEVER : after(now, Math.max(...holdTimes)));
    return former;
  }

  /** A former gateway with the settings after a reload; undefined when no `[[bgp.peer]]` has its `gateway` and `asn` any more. */
  #withPresentSettings(target: PeerTarget): PeerTarget | undefined {
    const { gateway, asn } = target.config;
    const targets = this.#gatewayTargets([{ ip: target.address, nic: target.nic ?? '' }]);
    return targets.find(({ config }) => config.gateway === gateway && config.asn === asn);
  }

  /** The peers that the configuration makes of these gateways. */
  #gatewayTargets(gateways: readonly Gateway[]): readonly PeerTarget[] {
    if (this.#config === undefined || this.#host === undefined) return [];
    const host = { ...this.#host, gateways, ipv6Gateways: gateways };
    const unsure = host.labels === undefined ? unselectedSessions(this.#config, host) : [];
    return [...peersOf(this.#config, host).targets, ...unsure].filter(({ config }) => isGateway(config));
  }

  /** The former gateways with which the previous lbd had a session that no session here has continued yet. */
  #inheritedGateways(wanted: ReadonlyMap<string, PeerTarget>): readonly (readonly [string, PeerTarget])[] {
    if (this.#restartState.size === 0) return [];
    return this.#gatewayTargets(this.#options.restartState.formerGateways)
      .map((target) => [this.#sessionKey(target), asFormer(target)] as const)
      .filter(([key]) => this.#restartState.has(key) && !wanted.has(key));
  }

  /** Whether this host still has the peer, and only a NIC is down or an address is away. That ends no session. */
  #isOnlyAway(target: PeerTarget, targets: readonly PeerTarget[]): boolean {
    const { config, nic, source } = target;
    const isConfigured = this.#config?.peers.some((peer) => isDeepStrictEqual(peer, config)) === true;
    const hasOther = targets.some((other) => isDeepStrictEqual(other.config, config) && other.nic === nic);
    const mayBeBack = nic === undefined ? source !== undefined : this.#scopeOf(nic) !== 0;
    const isUnwanted = this.#selects(target) === false || this.#clashes(target, targets);
    return isConfigured && !hasOther && mayBeBack && !isUnwanted;
  }

  /** Whether the session and one of `others` would close each other. */
  #clashes(target: PeerTarget, others: readonly PeerTarget[]): boolean {
    return others.some((other) => isSameSession(other, target, (each) => this.#sourceOf(each)));
  }

  /**
   * Sets all routes that routers may get. Until the first call, and while `isEarly` is set, routers keep the routes of the
   * previous lbd whose addresses are still on this host. `isLeaving` asks routers to prefer other hosts before the routes are
   * withdrawn (RFC 8326).
   */
  advertise(
    routes: ReadonlyMap<string, AdvertisableRoute>,
    { isLeaving = false, isEarly = false }: { readonly isLeaving?: boolean; readonly isEarly?: boolean } = {},
  ): void {
    this.#routes = routes;
    this.#isLeaving = isLeaving;
    this.#isEarly = isEarly;
    this.#advertiseAll();
  }

  /** The NICs of link-local sessions that can outlive their reason: with former gateways, and with peers that have a selector. */
  formerNics(): readonly string[] {
    return [...this.#peers.values()].flatMap(({ isFormer, target: { config, nic } }) =>
      isFormer || config.nodeSelector !== undefined ? (nic ?? []) : [],
    );
  }

  #routersKnown(): Pick<RestartState, 'routers' | 'formerGateways'> {
    const former = [...this.#peers.values()].filter(({ isFormer }) => isFormer);
    const formerGateways = former.map(({ target: { address: ip, nic = '' } }) => ({ ip, nic }));
    return { routers: this.#host?.routers ?? new Map(), formerGateways };
  }

  /** Whether some router may have the route from this host. */
  mayBeAdvertised(prefix: string): boolean {
    return this.#peers.values().some(({ session }) => session.mayHave(prefix));
  }

  /** Call this when NICs work again. */
  linkUp(): void {
    for (const { session } of this.#peers.values()) session.linkUp();
  }

  /** Whether there are peers, and no session is established. */
  get isUnconnected(): boolean {
    if (this.#peers.size === 0) return this.problems().length > 0;
    return this.#peers.values().every(({ session }) => session.state.status !== 'established');
  }

  /** Which peers would get this route. A peer whose labels are unknown counts while it has routes. */
  reachOf(subject: Subject): PeerReach {
    const family = familyOf(subject.prefix.network);
    const allowed = [...this.#peers.values()].flatMap(({ target, rules, session, endsAt }) => {
      const { kind } = this.#selects(target) === true ? rules.verdict(subject) : UNKNOWN;
      if (endsAt !== undefined || kind === 'withhold') return [];
      const isRefused = isEstablished({ session }) && !session.carries(family);
      const isUp = session.carries(family) && (kind === 'tell' || session.adjRibOut.counts[family] > 0);
      return { config: target.config, isUp, isRefused };
    });
    const getting = allowed.filter(({ isRefused }) => !isRefused);
    if (getting.length === 0)
      return this.#peers.size === 0 && this.#problems.length > 0
        ? { peers: 'all', isUp: false }
        : { peers: 'none', isUp: true, ...(allowed.length > 0 && { isBlocked: true }) };
    const isServed = (peer: BgpPeerConfig) =>
      getting.some(({ config }) => (peer.name ? config.name === peer.name : isDeepStrictEqual(config, peer)));
    const peers = this.#config?.peers.every(isServed) === false ? 'some' : 'all';
    return { peers, isUp: getting.some(({ isUp }) => isUp) };
  }

  /** `keys`: the routes that contain one VIP. Undefined if a peer has one of them or may still get it, or if no peer should. */
  whyUnsent(keys: readonly string[]): Unsent | undefined {
    let found: Unsent | undefined;
    for (const key of keys) {
      const route = this.#routes?.get(key);
      if (route === undefined || route.obstacle !== undefined) return undefined;
      const family = familyOf(route.prefix.network);
      for (const peer of this.#peers.values()) {
        const { kind } = this.#verdictOf(peer, route, key);
        if (kind !== 'tell' && kind !== 'unknown') continue;
        const isOverLimit = peer.session.carries(family);
        if (!isEstablished(peer) || (isOverLimit && !peer.excess.has(key))) return undefined;
        const why = isOverLimit ? 'max_prefixes is reached' : peer.session.obstacleTo(family);
        if (found?.isOverLimit !== true)
          found = { reason: `its route is not advertised to ${peer.target.name}: ${why}`, isOverLimit };
      }
    }
    return found;
  }

  retention(): Retention {
    const sessions = [...this.#peers.values()].flatMap(({ target: { key, config }, session: { state } }) => {
      if (state.status !== 'established') return [];
      return {
        holdTimeMs: state.session.holdTimeMs,
        restartTimeMs: state.peer.restartTimeMs === undefined ? undefined : config.holdTimeMs,
        bfdMs: this.#bfd.state(key)?.status === 'up' ? config.bfdMs : undefined,
      };
    });
    return retentionOf(sessions);
  }

  /** A text that changes whenever `reachOf()` or `retention()` may, except by a reload. */
  summary(): string {
    const peers = Array.from(this.#peers, ([key, { target, session, endsAt }]) => [
      key,
      endsAt,
      isEstablished({ session }),
      session.carries('v4'),
      session.carries('v6'),
      this.#bfd.state(target.key)?.status === 'up',
    ]);
    return JSON.stringify([peers, this.#problems.length, this.#host?.labels]);
  }

  routers(): readonly Ip[] {
    return Array.from(this.#peers.values(), ({ target }) => target.address);
  }

  /** When a router was last heard, by BGP or BFD. */
  heardAt(): Instant {
    const times = [...this.#peers.values()].flatMap(({ target, session: { state } }) => {
      if (state.status !== 'established') return [];
      const isBfdUp = this.#bfd.state(target.key)?.status === 'up';
      return isBfdUp ? bootTimeMs() : state.holdUntil - state.session.holdTimeMs;
    });
    return instant(Math.max(0, ...times));
  }

  peers(): readonly PeerView[] {
    const rivals = this.#rivals();
    return [...this.#peers.values()].map((peer) => {
      const { target, session } = peer;
      const { config, name, address } = target;
      const { bfdMs: intervalMs, asn } = config;
      const bfd = this.#bfd.state(target.key);
      const position = this.#config?.peers.indexOf(config) ?? -1;
      const bfdState = bfd?.peer?.status === 'admin-down' ? 'off' : (bfd?.status ?? 'down');
      return {
        name,
        position: position < 0 ? undefined : position,
        address,
        asn,
        state: session.state,
        sessions: session.count,
        advertised: { ...session.adjRibOut.counts },
        shortages: this.#shortagesOf(peer),
        obstacle: session.state.lastEnd && rivals.get(session.state.lastEnd),
        bfd:
          intervalMs === undefined
            ? undefined
            : { state: bfdState, intervalMs, problem: this.#bfd.problem(target.key) },
      };
    });
  }

  /** Whether the session with that router over that NIC is up. */
  hasSession(nic: string, router: Ip): boolean {
    return this.#peers.values().some(({ target, session }) => {
      return target.nic === nic && target.address === router && session.state.status === 'established';
    });
  }

  problems(): readonly PeerProblem[] {
    return this.#problems;
  }

  excluded(): readonly ExcludedPeer[] {
    return this.#excluded;
  }

  get routerId(): Ip {
    return this.#config?.routerId ?? this.#ownRouterId();
  }

  /** For each peer, whether it has the route, and why or why not. */
  routeExports(route: AdvertisableRoute): readonly RouteExport[] {
    const key = formatPrefix(route.prefix);
    // `excluded()` explains the peers whose sessions are about to end.
    const staying = [...this.#peers.values()].filter(({ endsAt }) => endsAt === undefined);
    return staying.map((peer) => {
      const { target, rules, session } = peer;
      const verdict = this.#verdictOf(peer, route, key);
      const isAdvertised = session.adjRibOut.has(key);
      const isMissing = !isAdvertised && verdict.kind === 'tell' && route.obstacle === undefined;
      const obstacle = isMissing ? session.obstacleTo(familyOf(route.prefix.network)) : undefined;
      return { peer: target.name, isAdvertised, verdict, selector: rules.selectorOf(route), obstacle };
    });
  }

  /** The state with which another lbd can continue. */
  restartState(): RestartState {
    const known = this.#routersKnown();
    const peers = [...this.#peers].flatMap(([key, { session }]) => session.restartState(key) ?? []);
    return { peers, bfd: this.#bfd.restartState(), ...known };
  }

  /**
   * Ends this side of all sessions without a message to the routers, so that the next lbd can continue them. Calls `keep`
   * with the descriptor of each connection and a name for it. Returns the state that the next lbd needs.
   */
  async handOver(keep: (name: string, fd: number) => void): Promise<RestartState> {
    this.#closeTimers();
    const known = this.#routersKnown();
    const bfd = await this.#slowBfd();
    const peers: PeerRestartState[] = [];
    await Promise.all(
      [...this.#peers].map(([key, { session }]) =>
        session.handOver(key, (fd, restartState) => {
          keep(connectionName(key), fd);
          peers.push(restartState);
        }),
      ),
    );
    this.#peers.clear();
    this.#closeUnclaimed();
    this.#bfd.close();
    return { peers, bfd, ...known };
  }

  /** Ends every session. Tells the routers why, unless `error` is undefined. */
  stop(error: BgpError | undefined): void {
    this.#closeTimers();
    for (const { session } of this.#peers.values()) session.stop(error);
    this.#peers.clear();
    this.#closeUnclaimed();
    this.#bfd.close();
  }

  #closeTimers(): void {
    this.#weightTimer.close();
    this.#gatewayTimer.close();
    this.#formerTimer.close();
    this.#endTimer.close();
    this.#fadeTimer.close();
  }

  /** Closes inherited connections that no peer of this host has continued. To the routers it looks as if lbd had died. */
  #closeUnclaimed(): void {
    clearTimeout(this.#unclaimedTimer);
    for (const fd of this.#descriptors.values()) closeSync(fd);
    this.#descriptors.clear();
    this.#restartState.clear();
  }

  /** Negotiates a slow interval by a Poll Sequence, so that routers wait three seconds for the next packet (RFC 5880 6.8.3). */
  async #slowBfd(): Promise<readonly BfdSessionRestartState[]> {
    this.#bfd.setInterval(RESTART_BFD_MS);
    const until = bootTimeMs() + SLOW_BFD_LIMIT_MS;
    while (!this.#bfd.isSettled && bootTimeMs() < until) await this.#bfd.changed(until - bootTimeMs());
    return this.#bfd.restartState();
  }

  #start(key: string, target: PeerTarget, connection: ConnectionTarget): PeerSession {
    const { logger, random, onChange, onAdvertised } = this.#options;
    const { config } = target;
    const inherited = this.#restartState.get(key);
    const fd = this.#descriptors.get(connectionName(key));
    this.#restartState.delete(key);
    this.#descriptors.delete(connectionName(key));
    // lbd cannot continue a connection without the state of its session.
    if (fd !== undefined && inherited === undefined) closeSync(fd);
    const session = new PeerSession({
      name: target.name,
      settings: {
        own: {
          ...this.#openOf(target),
          // A router that restarts does not wait for the routes of a peer that has restarted as well (RFC 4724 4.1).
          hasRestarted: inherited !== undefined && fd === undefined,
          keptForwarding: fd !== undefined || this.#options.held().size > 0,
        },
        peerAsn: config.asn as Asn | undefined,
      },
      target: connection,
      maxPrefixes: config.maxPrefixes,
      nextHops: (agreed, own) => this.#nextHops(target, agreed, own),
      isAway: (own) => this.#isAway(own),
      logger,
      random,
      onChange: () => {
        this.#startMissingBfd(key);
        onChange();
      },
      onAdvertised,
      inherited: inherited === undefined || fd === undefined ? undefined : { fd, restartState: inherited },
    });
    session.start();
    return session;
  }

  /** Contains every value that needs a new session when it changes, such as those of the OPEN. */
  #sessionKey(target: PeerTarget): string {
    const { asn, routerId, holdTimeMs } = this.#openOf(target);
    return [target.key, asn, routerId, holdTimeMs, target.config.asn ?? '', target.config.ttlSecurity].join(
      ' ',
    );
  }

  #openOf({ config }: PeerTarget): Omit<OwnOpen, 'hasRestarted' | 'keptForwarding'> {
    return {
      asn: config.localAsn as Asn,
      routerId: this.routerId,
      holdTimeMs: config.holdTimeMs,
      restartTimeMs: config.holdTimeMs,
      hostName: this.#options.hostName,
    };
  }

  /** The router ID stays the same while lbd runs and over restarts, because another one would end every session. */
  #ownRouterId(): Ip {
    const before = this.#options.restartState.peers[0]?.own.routerId;
    this.#routerId ??= before ?? this.#host?.primary ?? numberOf(this.#options.hostName);
    return this.#routerId;
  }

  /** Fails with a text when lbd cannot read the password. */
  #connectionOf({ address, nic, source, config }: PeerTarget): Result<ConnectionTarget, string> {
    const { passwordFile, port, ttlSecurity } = config;
    const target = { ip: address, port, scopeId: this.#scopeOf(nic), source, ttlSecurity };
    if (passwordFile === undefined) return ok({ ...target, password: NO_BYTES });
    try {
      const password = this.#passwords.get(passwordFile) ?? this.#options.readPassword(passwordFile);
      this.#passwords.set(passwordFile, password);
      return ok({ ...target, password });
    } catch (error) {
      if (error instanceof LbdError) return fail(error.message);
      throw error;
    }
  }

  #scopeOf(nic: string | undefined): number {
    return nic === undefined ? 0 : this.#options.ifIndexOf(nic);
  }

  /**
   * The next hop is the local address of the session. For the other family, it is the host's address on the same NIC. Over a
   * link-local session the router may have no IPv4 address on that link, and then could not reach the host's. So IPv4 routes
   * also get the link-local next hop, if the peer supports it (RFC 8950).
   */
  #nextHops(target: PeerTarget, session: Session, own: Ip | undefined): NextHops {
    const addresses = this.#host?.addresses ?? [];
    const nic = target.nic ?? addresses.find(({ ip }) => ip === own)?.nic;
    const onNic = (family: Family) =>
      addresses.find(
        (address) => address.nic === nic && familyOf(address.ip) === family && !isLinkLocal(address.ip),
      )?.ip;
    const sameFamily = own && familyOf(own);
    const v4 = sameFamily === 'v4' ? own : onNic('v4');
    const v6 = sameFamily === 'v6' ? own : onNic('v6');
    if (!session.hasExtendedNextHop) return { v4, v6 };
    return { v4: own !== undefined && isLinkLocal(own) ? own : (v4 ?? v6), v6 };
  }

  /** Whether the host does not have this address now, because its NIC is down or lost it. */
  #isAway(own: Ip): boolean {
    if (isLinkLocal(own)) return false;
    return this.#host?.addresses.some(({ ip }) => ip === own) !== true;
  }

  #sourceOf({ address, nic, source }: PeerTarget): Ip | undefined {
    return source ?? sourceTowards(address, this.#scopeOf(nic));
  }

  #bfdTargets(): readonly BfdTarget[] {
    return [...this.#peers.values()].flatMap((peer) => {
      const { target, session } = peer;
      const { key, address: ip, nic, config } = target;
      if (config.bfdMs === undefined) return [];
      const source = session.ownAddress ?? this.#sourceOf(target);
      // While the own address is away, keep the BFD session as it was: BFD must judge the path, and a new session could not.
      if (source !== undefined && !this.#isAway(source)) {
        const isNeighbour =
          nic !== undefined || (this.#host?.subnets ?? []).some((subnet) => prefixContains(subnet, ip));
        peer.bfd = { key, ip, scopeId: this.#scopeOf(nic), source, isNeighbour, intervalMs: config.bfdMs };
      }
      return peer.bfd === undefined ? [] : [{ ...peer.bfd, intervalMs: config.bfdMs }];
    });
  }

  /** Without a route to the peer, BFD had no source address. The session that has come up since has one. */
  #startMissingBfd(key: string): void {
    const peer = this.#peers.get(key);
    if (peer?.target.config.bfdMs !== undefined && peer.bfd === undefined && isEstablished(peer))
      this.#bfd.set(this.#bfdTargets(), this.#remainingBfd);
  }

  #bfdChanged(key: string, change: BfdChange): void {
    const peer = this.#peers.values().find(({ target }) => target.key === key);
    // If lbd was killed and came back after the router's detection time, this report is about the BGP session before the
    // current one.
    const isOld = this.#resumedBfd.delete(key) && (peer?.session.count ?? 0) > 0;
    const fields = { peer: peer?.target.name, ...(change.kind === 'down' ? { reason: change.reason } : {}) };
    this.#options.logger[change.kind === 'up' ? 'info' : 'warn'](fields, `bfd.session.${change.kind}`);
    // RFC 5882 3.2: if the peer switched BFD off, the path may still work.
    if (change.kind === 'down' && !change.isDeliberate && !isOld) peer?.session.bfdDown();
    this.#options.onChange();
  }

  #advertiseAll(): void {
    const routes = this.#routes;
    if (routes === undefined) {
      // Peers keep the routes of the previous lbd that are still valid. Other peers get nothing until the routes are known.
      for (const peer of this.#peers.values()) if (peer.before.length > 0) this.#keepAdvertised(peer);
      return;
    }
    this.#dampWeights(routes);
    const now = bootTimeMs();
    let fadesAt: Instant = NEVER;
    for (const peer of this.#peers.values()) {
      if (this.#isEarly && peer.before.length > 0) {
        this.#keepAdvertised(peer);
        continue;
      }
      peer.excess = this.#excessOf(peer, routes);
      peer.fading = this.#fadingOf(peer, routes);
      fadesAt = peer.fading.values().reduce((next, at) => (at > now ? earliest(next, at) : next), fadesAt);
      peer.session.want(routes, this.#attributesFor(peer));
    }
    this.#fadeTimer.set(fadesAt);
  }

  /** The attributes with which the peer should have each route; undefined when it should not have it. */
  #attributesFor(peer: Peer): (route: AdvertisableRoute, key: string) => RouteAttributes | undefined {
    const { adjRibOut } = peer.session;
    const inherited = this.#awaitsLabels(peer) ? peer.before : [];
    const before = new Map(inherited.map(({ prefix, attributes }) => [formatPrefix(prefix), attributes]));
    const now = bootTimeMs();
    return (route, key) => {
      if (route.obstacle !== undefined || peer.excess.has(key)) return undefined;
      const verdict = this.#verdictOf(peer, route, key);
      const isFading = peer.endsAt !== undefined || now < (peer.fading.get(key) ?? now);
      let attributes: RouteAttributes | undefined;
      if (verdict.kind === 'unknown') attributes = before.get(key) ?? adjRibOut.attributesOf(key);
      else if (isFading) attributes = adjRibOut.attributesOf(key);
      else if (verdict.kind === 'tell') attributes = verdict.attributes;
      return attributes && (this.#isLeaving || isFading) ? this.#leavingAttributes(attributes) : attributes;
    };
  }

  /** A peer whose `node_selector` is not known to match keeps the routes that it has, and gets no others. */
  #verdictOf({ target, rules }: Peer, route: AdvertisableRoute, key: string): ExportDecision {
    return this.#selects(target) === true ? rules.verdict(this.#subjectOf(route, key)) : UNKNOWN;
  }

  #awaitsLabels({ target, rules }: Peer): boolean {
    return (
      this.#host?.labels === undefined && (rules.dependsOnNode || target.config.nodeSelector !== undefined)
    );
  }

  /** Another node may be about to advertise these routes, and it learns of the labels at its own time. So they leave as in a drain. */
  #fadingOf(
    { rules, session, fading }: Peer,
    routes: ReadonlyMap<string, AdvertisableRoute>,
  ): Peer['fading'] {
    if (!rules.dependsOnNode) return NOT_FADING;
    const until = after(bootTimeMs(), LEAVING_MS);
    const found = new Map<string, Instant>();
    for (const [key, route] of routes)
      if (session.adjRibOut.has(key) && rules.leavesToOtherNodes(route))
        found.set(key, fading.get(key) ?? until);
    return found;
  }

  /** The peer keeps the routes of the previous lbd that are still valid. */
  #keepAdvertised({ session, before, endsAt }: Peer): void {
    session.want(this.#stillHere(before), ({ attributes }) =>
      endsAt === undefined ? attributes : this.#leavingAttributes(attributes),
    );
  }

  #stillHere(routes: readonly Route[]): ReadonlyMap<string, Route> {
    const held = this.#options.held();
    const isHere = ({ prefix }: Route) =>
      prefix.length === FAMILY_BITS[familyOf(prefix.network)]
        ? held.has(prefix.network)
        : held.values().some((ip) => prefixContains(prefix, ip));
    const present = routes.filter(isHere);
    return new Map(present.map((route) => [formatPrefix(route.prefix), route]));
  }

  /**
   * Adds what RFC 8326 asks for: the community for eBGP, and the lowest preference for iBGP. Returns the same object for the
   * same attributes.
   */
  #leavingAttributes(attributes: RouteAttributes): RouteAttributes {
    if (attributes.localPref === 0 && attributes.communities.includes(GRACEFUL_SHUTDOWN)) return attributes;
    const known = this.#leaving.get(attributes);
    if (known !== undefined) return known;
    const communities = [...attributes.communities, GRACEFUL_SHUTDOWN];
    const leaving = { ...attributes, communities, localPref: 0 };
    this.#leaving.set(attributes, leaving);
    return leaving;
  }

  /** For the last end of each session that is down, the program that has the session instead. */
  #rivals(): ReadonlyMap<SessionEnd, string> {
    const ends = new Map<SessionEnd, SessionEnds>();
    for (const { target, session, scopeId } of this.#peers.values()) {
      const { lastEnd, status } = session.state;
      if (lastEnd === undefined || status === 'established') continue;
      const source = this.#sourceOf(target);
      if (source !== undefined)
        ends.set(lastEnd, { source, router: target.address, scopeId, ownInode: session.inode });
    }
    return this.#otherSpeakers.since(ends);
  }

  /** Whether any session with the router carries routes of the family: there may be one session for each family. */
  #takes({ routerId, asn }: PeerOpen, family: Family): boolean {
    return this.#peers.values().some(({ session }) => {
      const { state } = session;
      if (state.status !== 'established') return false;
      return state.peer.routerId === routerId && state.peer.asn === asn && session.carries(family);
    });
  }

  /** Why the peer does not get all routes that the rules allow. */
  #shortagesOf(peer: Peer): readonly string[] {
    const { session, rules, excess, target } = peer;
    const { state } = session;
    if (state.status !== 'established' || this.#routes === undefined) return [];
    const shortages: string[] = [];
    const isWaiting = ([key, route]: readonly [string, AdvertisableRoute]) =>
      route.obstacle === undefined &&
      !session.adjRibOut.has(key) &&
      this.#verdictOf(peer, route, key).kind === 'unknown';
    if (this.#awaitsLabels(peer) && this.#routes.entries().some(isWaiting))
      shortages.push(
        'it gets no new routes until the API server has listed the Nodes, because of a node_selector',
      );
    if (excess.size > 0)
      shortages.push(
        `it accepts at most ${target.config.maxPrefixes} routes per address family (max_prefixes): ${excess.size} of the newest Services ${excess.size === 1 ? 'is' : 'are'} not advertised`,
      );
    for (const family of ['v4', 'v6'] as const) {
      if (this.#takes(state.peer, family)) continue;
      const isDue = ([key, route]: readonly [string, AdvertisableRoute]) =>
        familyOf(route.prefix.network) === family &&
        route.obstacle === undefined &&
        rules.verdict(this.#subjectOf(route, key)).kind === 'tell';
      if (this.#routes.entries().some(isDue))
        shortages.push(
          state.session.families.includes(family)
            ? `${session.obstacleTo(family)}, so lbd advertises no ${FAMILY_NAMES[family]} routes to it`
            : `${session.obstacleTo(family)}, so lbd advertises none to it`,
        );
    }
    return shortages;
  }

  /** Routes of the youngest Services, for which a peer with `max_prefixes` has no room. */
  #excessOf(
    { rules, target: { config } }: Peer,
    all: ReadonlyMap<string, AdvertisableRoute>,
  ): ReadonlySet<string> {
    const { maxPrefixes } = config;
    if (maxPrefixes === undefined) return NO_KEYS;
    const advertised = [...all].filter(([key, route]) => {
      return route.obstacle === undefined && rules.verdict(this.#subjectOf(route, key)).kind === 'tell';
    });
    const excess = new Set<string>();
    for (const family of ['v4', 'v6'] as const) {
      const routes = advertised.filter(([, { prefix }]) => familyOf(prefix.network) === family);
      if (routes.length <= maxPrefixes) continue;
      const sorted = routes.toSorted(([, left], [, right]) => left.createdAt - right.createdAt);
      for (const [key] of sorted.slice(maxPrefixes)) excess.add(key);
    }
    return excess;
  }

  #subjectOf(route: AdvertisableRoute, key: string): Subject {
    const weight = this.#weights.get(key);
    return weight === undefined ? route : { ...route, endpoints: weight.endpoints };
  }

  #dampWeights(routes: ReadonlyMap<string, AdvertisableRoute>): void {
    const isWeighted = this.#config?.rules.some(({ weight }) => weight !== undefined) ?? false;
    const now = bootTimeMs();
    let next: Instant = NEVER;
    const present = new Set<string>();
    for (const [key, { endpoints, obstacle }] of isWeighted ? routes : []) {
      if (endpoints === undefined || obstacle !== undefined) continue;
      present.add(key);
      const known = this.#weights.get(key);
      if (known?.endpoints === endpoints) continue;
      const dueAt = known === undefined ? now : after(known.at, WEIGHT_PAUSE_MS);
      if (now >= dueAt) this.#weights.set(key, { endpoints, at: now });
      else next = earliest(next, dueAt);
    }
    for (const key of this.#weights.keys()) if (!present.has(key)) this.#weights.delete(key);
    this.#weightTimer.set(next);
  }
}

function isEstablished(peer: Pick<Peer, 'session'> | undefined): boolean {
  return peer?.session.state.status === 'established';
}

/** When the session was last seen up. `before`: the last answer. */
function lastUp(session: PeerSession, before: Instant | undefined): Instant | undefined {
  if (isEstablished({ session })) return bootTimeMs();
  return before ?? (session.count > 0 ? bootTimeMs() : undefined);
}

const NO_KEYS: ReadonlySet<string> = new Set();
const NOT_FADING: ReadonlyMap<string, Instant> = new Map();
const NO_BYTES = new Uint8Array(0);
/** How long inherited connections wait for their peer: lbd may not know the router or this host's address at once. */
const UNCLAIMED_MS = 3_000;
/** How long to wait for the new interval. A router answers a poll with its next packet. */
const SLOW_BFD_LIMIT_MS = 500;

/** The name of a session's connection in systemd's file descriptor store: letters, digits and `-`. */
export function connectionName(sessionKey: string): string {
  return `bgp-${createHash('sha256').update(sessionKey).digest('hex').slice(0, 16)}`;
}

/** The router ID of a host without IPv4. Any number that no other host of the AS has will do (RFC 6286). */
function numberOf(hostName: string): Ip {
  const number = createHash('sha256').update(hostName).digest().readUInt32BE(0);
  return ipFromNumber('v4', BigInt(number || 1));
}

/** The present gateway has the configured name, so a former one is named with its IP. */
function asFormer(target: PeerTarget): PeerTarget {
  const { ruleName, address } = target;
  return { ...target, name: ruleName === address ? ruleName : `${ruleName} ${address}` };
}
