import { isDeepStrictEqual } from 'node:util';
import type { BgpPeerConfig } from '../../config/types.ts';
import { BOTH_FAMILIES, FAMILY_NAMES, type Family, familyOf, formatPrefix, type Ip } from '../../lib/ip.ts';
import { type Instant, instant } from '../../lib/time.ts';
import type { PeerReach } from '../../placement/types.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import type { SessionState } from '../fsm.ts';
import type { PeerOpen } from '../open.ts';
import { type RouteRetention, retentionOf } from '../retention.ts';
import type { AdvertisableRoute } from '../routes.ts';
import { type ExportDecision, type RuleInput, type SelectorResult, UNKNOWN_DECISION } from '../rules.ts';
import type { UnsentReason } from '../types.ts';
import type { Advertiser } from './advertiser.ts';
import type { BfdSessions } from './bfd-thread.ts';
import { isAwaited, isEstablished, type Peer, type PeerTable } from './peer-table.ts';
import { UNKNOWN_PROGRAM } from './program-names.ts';

/** A snapshot of one BGP peer, for status output. */
export type PeerView = {
  readonly name: string;
  /** The index of the peer's `[[bgp.peer]]` entry; undefined if a reload has removed the entry. */
  readonly configIndex: number | undefined;
  readonly address: Ip;
  /** The ASN that the peer must have; undefined accepts any. */
  readonly asn: number | undefined;
  readonly state: SessionState;
  /** How many times the session has been established, not counting a session resumed after a restart. */
  readonly establishedCount: number;
  readonly advertised: Readonly<Record<Family, number>>;
  readonly bfd:
    | {
        /** The BFD session's state. `off` means that the peer has disabled BFD (AdminDown). */
        readonly state: 'down' | 'init' | 'up' | 'off';
        readonly intervalMs: number;
        readonly problem: string | undefined;
      }
    | undefined;
  /** Messages that explain why the peer lacks routes that the export rules allow, such as `max_prefixes` being reached. */
  readonly missingRouteReasons: readonly string[];
  /** Describes another program on this host whose BGP session with the peer prevents lbd's. */
  readonly conflict: { readonly program: string; readonly text: string } | undefined;
  /** Set while lbd waits for the session of the load balancer that it replaces. `program` is the process that lbd sees. */
  readonly wait?: { readonly heldBy: string; readonly program: string; readonly since: Instant } | undefined;
};

/** Whether a route is advertised to one peer, and why or why not. */
export type RouteExport = {
  readonly peer: string;
  /** Whether lbd has sent the route to the peer and not withdrawn it. */
  readonly isAdvertised: boolean;
  /** What the `[[bgp.advertise]]` rules decide for this route and peer. */
  readonly decision: ExportDecision;
  readonly selector?: SelectorResult | undefined;
  /** Why the route is not advertised although the rules allow it, such as `it does not accept IPv6 routes`. */
  readonly blocker: string | undefined;
};

type ExportState = Pick<Advertiser, 'routes' | 'decisionOf' | 'awaitsLabels' | 'ruleInputOf'>;
type BfdStates = Pick<BfdSessions, 'state' | 'problem'>;

/** Read-only queries about the speaker's sessions and routes, for status, metrics and gossip. */
export class SpeakerStatus {
  readonly #table: PeerTable;
  readonly #advertiser: ExportState;
  readonly #bfdSessions: BfdStates;
  readonly #predecessor: string | undefined;

  constructor(table: PeerTable, advertiser: ExportState, bfd: BfdStates, predecessor: string | undefined) {
    this.#predecessor = predecessor;
    this.#table = table;
    this.#advertiser = advertiser;
    this.#bfdSessions = bfd;
  }

  /** Whether any router may still have a route to this prefix through this host. */
  mayBeAdvertised(prefix: string): boolean {
    return this.#table.peers.values().some(({ session }) => session.mayHaveRoute(prefix));
  }

  /** Whether peers are configured but neither lbd nor the load balancer that it replaces has a session. */
  get areAllSessionsDown(): boolean {
    if (this.#table.peers.size === 0) return this.#table.problems.length > 0;
    return this.#table.peers.values().every((peer) => !isEstablished(peer) && !isAwaited(peer));
  }

  get awaitsSession(): boolean {
    return this.#table.peers.values().some(isAwaited);
  }

  /**
   * Reports whether all, some or none of the configured peers would get this route, and whether any of them can receive it now. While
   * the Node's labels are unknown, a peer that already has routes counts as able to receive it.
   */
  reachOf(route: RuleInput): PeerReach {
    const family = familyOf(route.prefix.network);
    const allowedPeers = this.#table.list().flatMap(({ target, rules, session, closesAt }) => {
      const { kind } =
        this.#table.matchesNodeSelector(target) === true ? rules.decide(route) : UNKNOWN_DECISION;
      if (closesAt !== undefined || kind === 'withhold') return [];
      const lacksFamily = isEstablished({ session }) && !session.carriesFamily(family);
      // An awaited session counts as up, so that every VIP is on its final hosts before the switch.
      const isUp =
        isAwaited({ session }) ||
        (session.carriesFamily(family) && (kind === 'advertise' || session.adjRibOut.counts[family] > 0));
      return { config: target.config, isUp, lacksFamily };
    });
    const acceptingPeers = allowedPeers.filter(({ lacksFamily }) => !lacksFamily);
    if (acceptingPeers.length === 0)
      return this.#table.peers.size === 0 && this.#table.problems.length > 0
        ? { peers: 'all', isUp: false }
        : { peers: 'none', isUp: true, ...(allowedPeers.length > 0 && { isBlocked: true }) };
    const getsRoute = (peer: BgpPeerConfig) =>
      acceptingPeers.some(({ config }) =>
        peer.name ? config.name === peer.name : isDeepStrictEqual(config, peer),
      );
    const peers = this.#table.config?.peers.every(getsRoute) === false ? 'some' : 'all';
    return { peers, isUp: acceptingPeers.some(({ isUp }) => isUp) };
  }

  /** Explains why a VIP's routes (`keys`) reach no peer although the rules allow them. Undefined if any peer has or may get a route. */
  whyUnsent(keys: readonly string[]): UnsentReason | undefined {
    let unsent: UnsentReason | undefined;
    for (const key of keys) {
      const route = this.#advertiser.routes?.get(key);
      if (route === undefined || route.withholdReason !== undefined) return undefined;
      const family = familyOf(route.prefix.network);
      for (const peer of this.#table.peers.values()) {
        const { kind } = this.#advertiser.decisionOf(peer, route, key);
        if (kind !== 'advertise' && kind !== 'unknown') continue;
        const isOverLimit = peer.session.carriesFamily(family);
        if (!isEstablished(peer) || (isOverLimit && !peer.overLimitRoutes.has(key))) return undefined;
        const why = isOverLimit ? 'max_prefixes is reached' : peer.session.whyNotAdvertised(family);
        if (unsent?.isOverLimit !== true)
          unsent = { reason: `its route is not advertised to ${peer.target.name}: ${why}`, isOverLimit };
      }
    }
    return unsent;
  }

  retention(): RouteRetention {
    const sessions = this.#table.list().flatMap(({ target: { key, config }, session: { state } }) => {
      if (state.status !== 'established') return [];
      return {
        holdTimeMs: state.session.holdTimeMs,
        restartTimeMs: state.peer.restartTimeMs === undefined ? undefined : config.holdTimeMs,
        bfdMs: this.#bfdSessions.state(key)?.status === 'up' ? config.bfdMs : undefined,
      };
    });
    return retentionOf(sessions);
  }

  /** Serialises the session states and Node labels. Callers compare the string to detect a change in `reachOf()` or `retention()`. */
  fingerprint(): string {
    const peers = Array.from(this.#table.peers, ([key, { target, session, closesAt }]) => [
      key,
      closesAt,
      isEstablished({ session }),
      isAwaited({ session }),
      session.carriesFamily('v4'),
      session.carriesFamily('v6'),
      this.#bfdSessions.state(target.key)?.status === 'up',
    ]);
    return JSON.stringify([peers, this.#table.problems.length, this.#table.host?.labels]);
  }

  routers(): readonly Ip[] {
    return Array.from(this.#table.peers.values(), ({ target }) => target.address);
  }

  /** When a BGP or BFD packet last arrived from any router. */
  lastReceivedAt(): Instant {
    const times = this.#table.list().flatMap(({ target, session: { state } }) => {
      if (state.status !== 'established') return [];
      const isBfdUp = this.#bfdSessions.state(target.key)?.status === 'up';
      return isBfdUp ? bootTimeMs() : state.holdExpiresAt - state.session.holdTimeMs;
    });
    return instant(Math.max(0, ...times));
  }

  peers(): readonly PeerView[] {
    return this.#table.list().map((peer) => {
      const { target, session } = peer;
      const { config, name, address } = target;
      const { bfdMs: intervalMs, asn } = config;
      const bfd = this.#bfdSessions.state(target.key);
      const configIndex = this.#table.config?.peers.indexOf(config) ?? -1;
      const bfdState = bfd?.peer?.status === 'admin-down' ? 'off' : (bfd?.status ?? 'down');
      const isBlocked = session.wait?.isBlocked === true;
      const wait = this.#waitOf(peer);
      return {
        name,
        configIndex: configIndex < 0 ? undefined : configIndex,
        address,
        asn,
        state: session.state,
        establishedCount: session.establishedCount,
        advertised: { ...session.adjRibOut.counts },
        missingRouteReasons: this.#missingRouteReasonsOf(peer),
        conflict: isBlocked && wait === undefined ? this.#conflictOf(peer) : undefined,
        wait,
        bfd:
          intervalMs === undefined
            ? undefined
            : {
                state: bfdState,
                intervalMs,
                problem: isBlocked ? undefined : this.#bfdSessions.problem(target.key),
              },
      };
    });
  }

  #waitOf({ session }: Peer): PeerView['wait'] {
    const [heldBy, since] = [this.#predecessor, session.wait?.awaitedSince];
    const seen = session.wait?.holder?.program;
    if (heldBy === undefined || since === undefined || seen === undefined) return undefined;
    return { heldBy, since, program: seen === UNKNOWN_PROGRAM ? `${seen} that may be ${heldBy}` : seen };
  }

  #conflictOf({ session, target }: Peer): PeerView['conflict'] {
    if (session.wait?.holder === undefined) return undefined;
    const { program, kind } = session.wait.holder;
    const route = `from ${this.#table.sourceOf(target) ?? 'this host'} to this peer`;
    const has = `${program} ${session.establishedCount > 0 ? 'has taken the' : 'already has a'} session ${route}`;
    const advice = 'set a different source in [[bgp.peer]], or remove the peer from that program';
    const release = `${advice} and then run "lbctl reload" on this host`;
    const texts = {
      predecessor: `${has}: remove lbd if you are going back; otherwise ${advice}`,
      connected: `${has}: ${release}`,
      reserved: `the session ${route} is reserved for ${program}, which is not connected but may be starting: ${release}`,
    };
    return { program, text: texts[kind] };
  }

  hasSession(nic: string, router: Ip): boolean {
    return this.#table.peers.values().some(({ target, session }) => {
      return target.nic === nic && target.address === router && session.state.status === 'established';
    });
  }

  /** For each peer, whether the route is advertised to it, and why or why not. */
  routeExports(route: AdvertisableRoute): readonly RouteExport[] {
    const key = formatPrefix(route.prefix);
    // Skip the peers whose sessions are about to close. `Speaker.excluded()` reports them.
    const remainingPeers = this.#table.list().filter(({ closesAt }) => closesAt === undefined);
    return remainingPeers.map((peer) => {
      const { target, rules, session } = peer;
      const decision = this.#advertiser.decisionOf(peer, route, key);
      const isAdvertised = session.adjRibOut.has(key);
      const isMissing = !isAdvertised && decision.kind === 'advertise' && route.withholdReason === undefined;
      const wait = this.#waitOf(peer);
      const waitText = wait && `${wait.program} has the session`;
      const blocker = isMissing
        ? (waitText ?? session.whyNotAdvertised(familyOf(route.prefix.network)))
        : undefined;
      return { peer: target.name, isAdvertised, decision, selector: rules.selectorOf(route), blocker };
    });
  }

  /** Whether any session with the router carries the address family. There may be one session per family. */
  #routerHasFamily({ routerId, asn }: PeerOpen, family: Family): boolean {
    return this.#table.peers.values().some(({ session }) => {
      const { state } = session;
      if (state.status !== 'established') return false;
      return state.peer.routerId === routerId && state.peer.asn === asn && session.carriesFamily(family);
    });
  }

  #missingRouteReasonsOf(peer: Peer): readonly string[] {
    const { session, rules, overLimitRoutes, target } = peer;
    const { state } = session;
    if (state.status !== 'established' || this.#advertiser.routes === undefined) return [];
    const missingRouteReasons: string[] = [];
    const isWaitingForLabels = ([key, route]: readonly [string, AdvertisableRoute]) =>
      route.withholdReason === undefined &&
      !session.adjRibOut.has(key) &&
      this.#advertiser.decisionOf(peer, route, key).kind === 'unknown';
    if (this.#advertiser.awaitsLabels(peer) && this.#advertiser.routes.entries().some(isWaitingForLabels))
      missingRouteReasons.push(
        'it gets no new routes until the API server has listed the Nodes, because of a node_selector',
      );
    if (overLimitRoutes.size > 0)
      missingRouteReasons.push(
        `it accepts at most ${target.config.maxPrefixes} routes per address family (max_prefixes): ${overLimitRoutes.size} of the newest Services ${overLimitRoutes.size === 1 ? 'is' : 'are'} not advertised`,
      );
    for (const family of BOTH_FAMILIES) {
      if (this.#routerHasFamily(state.peer, family)) continue;
      const shouldAdvertise = ([key, route]: readonly [string, AdvertisableRoute]) =>
        familyOf(route.prefix.network) === family &&
        route.withholdReason === undefined &&
        rules.decide(this.#advertiser.ruleInputOf(route, key)).kind === 'advertise';
      if (this.#advertiser.routes.entries().some(shouldAdvertise))
        missingRouteReasons.push(
          state.session.families.includes(family)
            ? `${session.whyNotAdvertised(family)}, so lbd advertises no ${FAMILY_NAMES[family]} routes to it`
            : `${session.whyNotAdvertised(family)}, so lbd advertises none to it`,
        );
    }
    return missingRouteReasons;
  }
}
