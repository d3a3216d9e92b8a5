import { createHash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { BgpConfig } from '../../config/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { type Family, familyOf, type Ip, ipFromNumber } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { after, earliest, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { PEER_DE_CONFIGURED } from '../constants.ts';
import { cease } from '../notification.ts';
import type { OwnOpen } from '../open.ts';
import {
  type ExcludedPeer,
  excludedPeers,
  type HostSeen,
  isLinkLocal,
  isSameRouter,
  isSameSession,
  type PeerProblem,
  type PeerTarget,
  peersOf,
  unselectedSessions,
  withOwnName,
} from '../peers.ts';
import type { PeerRestartState, RestartState } from '../restart-state.ts';
import type { AdvertisableRoute } from '../routes.ts';
import { PeerRules } from '../rules.ts';
import type { Asn, BgpError, NextHops, Session } from '../types.ts';
import { Advertiser, LEAVING_MS } from './advertiser.ts';
import type { ConnectionTarget } from './connection.ts';
import { GatewayPeers } from './gateway-peers.ts';
import { connectionName, InheritedSessions } from './inherited-sessions.ts';
import { PeerBfd } from './peer-bfd.ts';
import { PeerSession } from './peer-session.ts';
import { lastEstablishedAt, PeerTable } from './peer-table.ts';
import { SpeakerStatus } from './speaker-status.ts';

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

/**
 * This host's BGP speaker: starts and stops a session for each peer that the configuration and the host's state call for. A session
 * is kept while its OPEN message would stay the same. `Advertiser` chooses the routes, and `status` answers queries.
 */
export class Speaker {
  readonly status: SpeakerStatus;
  readonly #options: SpeakerOptions;
  readonly #table: PeerTable;
  readonly #inherited: InheritedSessions;
  readonly #gateways: GatewayPeers;
  readonly #advertiser: Advertiser;
  readonly #bfd: PeerBfd;
  /** Ends sessions with peers that no longer select this node. */
  readonly #endTimer = new DeadlineTimer(() => this.#updateAgain());
  /** Passwords by file, as read for this configuration. After a failure, `update()` tries again. */
  readonly #passwords = new Map<string, Uint8Array>();
  #excluded: readonly ExcludedPeer[] = [];
  #routerId: Ip | undefined;

  constructor(options: SpeakerOptions) {
    const { restartState } = options;
    this.#options = options;
    this.#table = new PeerTable(options.ifIndexOf);
    this.#inherited = new InheritedSessions(restartState.peers, options.descriptors);
    this.#gateways = new GatewayPeers(this.#table, {
      inherited: this.#inherited,
      savedFormerGateways: restartState.formerGateways,
      sessionKeyOf: (target) => this.#sessionKey(target),
      onTimeout: () => this.#updateAgain(),
    });
    this.#advertiser = new Advertiser(this.#table, options.held);
    this.#bfd = new PeerBfd(this.#table, restartState.bfd, options);
    this.status = new SpeakerStatus(this.#table, this.#advertiser, this.#bfd.sessions);
  }

  /** Sets the peers of this host. Call this again when the configuration or the host changed. */
  update(config: BgpConfig, host: HostSeen): void {
    const seen = { ...host, gateways: this.#gateways.select(config, host.gateways) };
    const { targets, problems, shadowed } = peersOf(config, seen, (target) => this.#table.sourceOf(target));
    if (config !== this.#table.config) this.#passwords.clear();
    this.#table.config = config;
    this.#table.host = host;
    const wanted = new Map(targets.map((target) => [this.#sessionKey(target), target]));
    this.#keepUnselected(unselectedSessions(config, seen), wanted);
    for (const [key, { target }] of this.#table.peers)
      if (!wanted.has(key) && this.#isOnlyAway(target, targets)) wanted.set(key, target);
    const former = this.#gateways.formerGateways(wanted);
    for (const [key, target] of former) wanted.set(key, target);
    this.#stopUnwanted(wanted);
    const failures = [...wanted].flatMap(
      ([key, target]) => this.#updatePeer(key, target, former.has(key), config) ?? [],
    );
    const peers = this.#table.list();
    this.#endTimer.set(peers.reduce((next, { endsAt = NEVER }) => earliest(next, endsAt), NEVER));
    const excluded = excludedPeers(config, seen);
    // A session that the previous lbd had shows which of the peers is this node's.
    const isWaiting =
      host.labels === undefined && peers.every(({ target }) => this.#table.isSelected(target));
    const waiting = new Map(isWaiting ? excluded.map(({ name, reason }) => [name, reason]) : []);
    for (const { target } of peers) waiting.delete(target.name);
    this.#excluded = [...(host.labels === undefined ? [] : excluded), ...shadowed];
    this.#table.problems = [
      ...problems,
      ...failures,
      ...waiting.entries().map(([name, problem]) => ({ name, problem })),
    ];
    this.#bfd.update();
    this.#advertiser.refresh();
  }

  #stopUnwanted(wanted: ReadonlyMap<string, PeerTarget>): void {
    for (const [key, { target, session }] of this.#table.peers) {
      if (wanted.has(key)) continue;
      // If another session with the same router replaces this one, send no NOTIFICATION: then the router keeps the routes
      // until the new session has announced them.
      const isReplaced = [...wanted].some(
        ([otherKey, other]) => isSameRouter(other, target) && !this.#table.peers.has(otherKey),
      );
      const why =
        this.#table.isSelected(target) === false
          ? 'its node_selector no longer matches this node'
          : this.#table.isConfigured(target.config)
            ? 'this host has a different router now'
            : 'removed from the configuration';
      session.stop(isReplaced ? undefined : cease(PEER_DE_CONFIGURED, why));
      this.#table.peers.delete(key);
    }
  }

  /** Starts or reconfigures the session with one peer. Returns a problem if the peer's password is unreadable. */
  #updatePeer(
    key: string,
    target: PeerTarget,
    isFormer: boolean,
    config: BgpConfig,
  ): PeerProblem | undefined {
    const labels = this.#table.host?.labels;
    const known = this.#table.peers.get(key);
    const isSame =
      known?.rules.isOf(config.rules, labels) === true && known.target.ruleName === target.ruleName;
    const rules = isSame
      ? known.rules
      : new PeerRules(config.rules, this.#options.hostName, target.ruleName, labels);
    const inheritedRoutes = known?.inheritedRoutes ?? this.#inherited.unclaimed.get(key)?.told ?? [];
    const scopeId = this.#table.scopeOf(target.nic) || (known?.scopeId ?? 0);
    const connection = this.#connectionOf(target);
    // Without a readable password, a session continues with the one that it has, and no new session starts.
    const problem = connection.ok ? undefined : { name: target.name, problem: connection.error };
    // The kernel binds a connection to the index of the NIC. If the NIC returned with another index, the connection is dead.
    let session = known?.scopeId === scopeId ? known.session : undefined;
    if (session === undefined) known?.session.stop(undefined);
    if (connection.ok) {
      session?.reconfigure(target.name, connection.value, target.config.maxPrefixes);
      session ??= this.#start(key, target, connection.value);
    }
    if (session === undefined) {
      this.#table.peers.delete(key);
      return problem;
    }
    const bfd = known?.bfd;
    // A former gateway of the previous lbd has the hold time to answer this one.
    const upAt = lastEstablishedAt(session, known?.upAt) ?? (isFormer ? bootTimeMs() : undefined);
    const isEnding = this.#table.isSelected(target) === false;
    const endsAt = isEnding ? (known?.endsAt ?? after(bootTimeMs(), LEAVING_MS)) : undefined;
    const kept = { inheritedRoutes, bfd, upAt, endsAt, fading: known?.fading ?? new Map<string, never>() };
    this.#table.peers.set(key, { target, rules, session, scopeId, excess: new Set(), isFormer, ...kept });
    session.hostChanged();
    if (known !== undefined && known.isFormer !== isFormer) this.#options.onChange();
    return problem;
  }

  /**
   * Adds to `wanted` the sessions of this lbd or the previous one whose `node_selector` does not match: until routers had time to
   * prefer other nodes, or for as long as the labels are unknown.
   */
  #keepUnselected(unselected: readonly PeerTarget[], wanted: Map<string, PeerTarget>): void {
    for (const first of unselected) {
      const key = this.#sessionKey(first);
      const known = this.#table.peers.get(key);
      const isKept =
        known === undefined ? this.#inherited.unclaimed.has(key) : bootTimeMs() < (known.endsAt ?? NEVER);
      if (!isKept) continue;
      // Several peers may describe this session. It keeps the settings that it has.
      const target =
        unselected.find((each) => each.key === first.key && each.config === known?.target.config) ?? first;
      const others = [...wanted.values()];
      if (!this.#clashes(target, others)) wanted.set(key, withOwnName(target, others));
    }
  }

  #updateAgain(): void {
    if (this.#table.config !== undefined && this.#table.host !== undefined)
      this.update(this.#table.config, this.#table.host);
  }

  /** Whether this host still has the peer, and only a NIC is down or an address is away. That ends no session. */
  #isOnlyAway(target: PeerTarget, targets: readonly PeerTarget[]): boolean {
    const { config, nic, source } = target;
    const isConfigured = this.#table.isConfigured(config);
    const hasOther = targets.some((other) => isDeepStrictEqual(other.config, config) && other.nic === nic);
    const mayBeBack = nic === undefined ? source !== undefined : this.#table.scopeOf(nic) !== 0;
    const isUnwanted = this.#table.isSelected(target) === false || this.#clashes(target, targets);
    return isConfigured && !hasOther && mayBeBack && !isUnwanted;
  }

  /** Whether the session and one of `others` would close each other. */
  #clashes(target: PeerTarget, others: readonly PeerTarget[]): boolean {
    return others.some((other) => isSameSession(other, target, (each) => this.#table.sourceOf(each)));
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
    this.#advertiser.setRoutes(routes, isLeaving, isEarly);
  }

  /** The NICs of link-local sessions that can outlive their reason: with former gateways, and with peers that have a selector. */
  formerNics(): readonly string[] {
    return this.#table
      .list()
      .flatMap(({ isFormer, target: { config, nic } }) =>
        isFormer || config.nodeSelector !== undefined ? (nic ?? []) : [],
      );
  }

  #routersKnown(): Pick<RestartState, 'routers' | 'formerGateways'> {
    const former = this.#table.list().filter(({ isFormer }) => isFormer);
    const formerGateways = former.map(({ target: { address: ip, nic = '' } }) => ({ ip, nic }));
    return { routers: this.#table.host?.routers ?? new Map(), formerGateways };
  }

  /** Call this when NICs work again. */
  linkUp(): void {
    for (const { session } of this.#table.peers.values()) session.linkUp();
  }

  problems(): readonly PeerProblem[] {
    return this.#table.problems;
  }

  excluded(): readonly ExcludedPeer[] {
    return this.#excluded;
  }

  get routerId(): Ip {
    return this.#table.config?.routerId ?? this.#ownRouterId();
  }

  /** The state with which another lbd can continue. */
  restartState(): RestartState {
    const known = this.#routersKnown();
    const peers = [...this.#table.peers].flatMap(([key, { session }]) => session.restartState(key) ?? []);
    return { peers, bfd: this.#bfd.sessions.restartState(), ...known };
  }

  /**
   * Ends this side of all sessions without a message to the routers, so that the next lbd can continue them. Calls `keep`
   * with the descriptor of each connection and a name for it. Returns the state that the next lbd needs.
   */
  async handOver(keep: (name: string, fd: number) => void): Promise<RestartState> {
    this.#closeTimers();
    const known = this.#routersKnown();
    const bfd = await this.#bfd.slowDown();
    const peers: PeerRestartState[] = [];
    await Promise.all(
      [...this.#table.peers].map(([key, { session }]) =>
        session.handOver(key, (fd, restartState) => {
          keep(connectionName(key), fd);
          peers.push(restartState);
        }),
      ),
    );
    this.#table.peers.clear();
    this.#inherited.close();
    this.#bfd.sessions.close();
    return { peers, bfd, ...known };
  }

  /** Ends every session. Tells the routers why, unless `error` is undefined. */
  stop(error: BgpError | undefined): void {
    this.#closeTimers();
    for (const { session } of this.#table.peers.values()) session.stop(error);
    this.#table.peers.clear();
    this.#inherited.close();
    this.#bfd.sessions.close();
  }

  #closeTimers(): void {
    this.#advertiser.close();
    this.#gateways.close();
    this.#endTimer.close();
  }

  #start(key: string, target: PeerTarget, connection: ConnectionTarget): PeerSession {
    const { logger, random, onChange, onAdvertised } = this.#options;
    const { config } = target;
    const { restartState: inherited, fd } = this.#inherited.claim(key);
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
      isAway: (own) => this.#table.isMissing(own),
      logger,
      random,
      onChange: () => {
        this.#bfd.startIfMissing(key);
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
    this.#routerId ??= before ?? this.#table.host?.primary ?? routerIdFromName(this.#options.hostName);
    return this.#routerId;
  }

  /** Fails with a text when lbd cannot read the password. */
  #connectionOf({ address, nic, source, config }: PeerTarget): Result<ConnectionTarget, string> {
    const { passwordFile, port, ttlSecurity } = config;
    const target = { ip: address, port, scopeId: this.#table.scopeOf(nic), source, ttlSecurity };
    if (passwordFile === undefined) return ok({ ...target, password: new Uint8Array(0) });
    try {
      const password = this.#passwords.get(passwordFile) ?? this.#options.readPassword(passwordFile);
      this.#passwords.set(passwordFile, password);
      return ok({ ...target, password });
    } catch (error) {
      if (error instanceof LbdError) return fail(error.message);
      throw error;
    }
  }

  /**
   * The next hop is the local address of the session. For the other family, it is the host's address on the same NIC. Over a
   * link-local session the router may have no IPv4 address on that link, and then could not reach the host's. So IPv4 routes
   * also get the link-local next hop, if the peer supports it (RFC 8950).
   */
  #nextHops(target: PeerTarget, session: Session, own: Ip | undefined): NextHops {
    const addresses = this.#table.host?.addresses ?? [];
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
}

/** The router ID of a host without IPv4. Any number that no other host of the AS has will do (RFC 6286). */
function routerIdFromName(hostName: string): Ip {
  const number = createHash('sha256').update(hostName).digest().readUInt32BE(0);
  return ipFromNumber('v4', BigInt(number || 1));
}
