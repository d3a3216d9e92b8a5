import { createHash } from 'node:crypto';
import { fstatSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import type { BgpConfig } from '../../config/types.ts';
import { type Compat, predecessorOf } from '../../lib/compat.ts';
import { LbdError } from '../../lib/errors.ts';
import { type Family, familyOf, type Ip, ipFromNumber } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { PEER_DE_CONFIGURED } from '../constants.ts';
import { cease } from '../notification.ts';
import type { OwnOpen } from '../open.ts';
import {
  type BgpHostView,
  type ExcludedPeer,
  excludedPeers,
  isLinkLocal,
  isSameRouter,
  isSameSession,
  type PeerProblem,
  type PeerTarget,
  peersOf,
  unselectedSessions,
  withUniqueName,
} from '../peers.ts';
import type { PeerRestartState, RestartState } from '../restart-state.ts';
import { mayBeRefused } from '../rollout/peer-changes.ts';
import type { AdvertisableRoute } from '../routes.ts';
import { PeerRules } from '../rules.ts';
import type { Asn, BgpError, NextHops, Session } from '../types.ts';
import { Advertiser, GRACEFUL_SHUTDOWN_MS } from './advertiser.ts';
import type { ConnectionTarget } from './connection.ts';
import { GatewayPeers } from './gateway-peers.ts';
import { connectionName, InheritedSessions } from './inherited-sessions.ts';
import type { KnownRouters } from './known-routers.ts';
import { findOtherSession, otherConnections, type SessionAddresses } from './other-programs.ts';
import { PeerBfd } from './peer-bfd.ts';
import { PeerSession } from './peer-session.ts';
import { lastEstablishedAt, PeerTable } from './peer-table.ts';
import { mayBePredecessor } from './program-names.ts';
import { SessionWait } from './session-wait.ts';
import { SpeakerStatus } from './speaker-status.ts';

/** How long the other hosts may need to read the same ConfigMap, and to begin dropping stray packets. */
const REPLACEMENT_DELAY_MS = 1_000;

export type SpeakerOptions = {
  readonly hostName: string;
  /** The index of the NIC with this name; 0 when there is none. */
  readonly ifIndexOf: (nic: string) => number;
  /** Reads a TCP MD5 password file. Throws if the file is unreadable, or readable by other users. */
  readonly readPassword: (file: string) => Uint8Array;
  readonly logger: Logger;
  readonly random: () => number;
  /** Called when a BGP or BFD session changes state, or when a peer stops being the default gateway or becomes it again. */
  readonly onChange: () => void;
  /** Called after announcements or withdrawals have been sent to a peer. */
  readonly onAdvertised: () => void;
  /** Called when a router will lack this host's routes until a new session is up: lbd's own with new settings, or the old load balancer's. */
  readonly onSessionReplaced?: (() => void) | undefined;
  /** Returns the VIPs that are currently in this host's kernel. */
  readonly vipsInKernel: () => ReadonlySet<Ip>;
  /** The least `prepend` of routes at the lowest preference. Routers compare MEDs only among hosts of one AS. Default: 0. */
  readonly leavingPrepend?: number;
  /** The state from before a restart of lbd. `descriptors` has the inherited connections, by `connectionName()`. */
  readonly restartState: RestartState;
  readonly descriptors: ReadonlyMap<string, number>;
  /** Without this, the speaker ignores the sessions of other programs. */
  readonly otherPrograms?: OtherProgramOptions;
};

type OtherProgramOptions = {
  readonly compat: Compat;
  readonly knownRouters: KnownRouters;
};

/**
 * This host's BGP speaker. It starts and stops one session per peer as the configuration and the host's state change. A session
 * restarts only if its addresses or OPEN message change. `Advertiser` chooses the routes, and `status` answers queries.
 */
export class Speaker {
  readonly status: SpeakerStatus;
  readonly #options: SpeakerOptions;
  readonly #table: PeerTable;
  readonly #inheritedSessions: InheritedSessions;
  /** systemd may hold an inherited socket open for a moment after lbd has closed it. That is not another program's session. */
  readonly #inheritedInodes: readonly number[];
  readonly #gatewayPeers: GatewayPeers;
  readonly #advertiser: Advertiser;
  readonly #peerBfd: PeerBfd;
  /** Closes the sessions with peers whose `node_selector` no longer matches this node, and those whose replacement is delayed. */
  readonly #sessionCloseTimer = new DeadlineTimer(() => this.#updateAgain());
  /** Passwords by file name, cached until the next reload. `update()` retries a failed read. */
  readonly #passwordsByFile = new Map<string, Uint8Array>();
  #excludedPeers: readonly ExcludedPeer[] = [];
  #replacesAt: Instant = NEVER;
  #cachedRouterId: Ip | undefined;

  constructor(options: SpeakerOptions) {
    const { restartState } = options;
    this.#options = options;
    this.#table = new PeerTable(options.ifIndexOf);
    this.#inheritedInodes = Array.from(options.descriptors.values(), (fd) => fstatSync(fd).ino);
    this.#inheritedSessions = new InheritedSessions(restartState.peers, options.descriptors);
    this.#gatewayPeers = new GatewayPeers(this.#table, {
      inherited: this.#inheritedSessions,
      savedFormerGateways: restartState.formerGateways,
      sessionKeyOf: (target) => this.#sessionKey(target),
      onTimeout: () => this.#updateAgain(),
    });
    this.#advertiser = new Advertiser(this.#table, options.vipsInKernel, options.leavingPrepend);
    this.#peerBfd = new PeerBfd(this.#table, restartState.bfd, options);
    this.status = new SpeakerStatus(
      this.#table,
      this.#advertiser,
      this.#peerBfd.sessions,
      predecessorOf(options.otherPrograms?.compat),
    );
  }

  /** Reconciles the sessions. Call it whenever the configuration or the host's state changes. */
  update(config: BgpConfig, host: BgpHostView): void {
    const hostView = { ...host, gateways: this.#gatewayPeers.select(config, host.gateways) };
    const { targets, problems, shadowed } = peersOf(config, hostView, (target) =>
      this.#table.sourceOf(target),
    );
    if (config !== this.#table.config) this.#passwordsByFile.clear();
    this.#table.config = config;
    this.#table.host = host;
    const wanted = new Map(targets.map((target) => [this.#sessionKey(target), target]));
    this.#keepUnselectedSessions(unselectedSessions(config, hostView), wanted);
    for (const [key, { target }] of this.#table.peers)
      if (!wanted.has(key) && this.#isTemporarilyMissing(target, targets)) wanted.set(key, target);
    const formerTargets = this.#gatewayPeers.formerGateways(wanted);
    for (const [key, target] of formerTargets) wanted.set(key, target);
    this.#delayReplacements(wanted);
    this.#stopUnwantedSessions(wanted);
    const failures = [...wanted].flatMap(
      ([key, target]) => this.#updatePeer(key, target, formerTargets.has(key), config) ?? [],
    );
    const peers = this.#table.list();
    this.#sessionCloseTimer.set(
      peers.reduce((next, { closesAt = NEVER }) => earliest(next, closesAt), this.#replacesAt),
    );
    const excluded = excludedPeers(config, hostView);
    // Without the Node's labels, a peer with a `node_selector` cannot start. Report that as a problem if no such peer has a session.
    const isWaitingForLabels =
      host.labels === undefined && peers.every(({ target }) => this.#table.matchesNodeSelector(target));
    const awaitingLabels = new Map(
      isWaitingForLabels ? excluded.map(({ name, reason }) => [name, reason]) : [],
    );
    for (const { target } of peers) awaitingLabels.delete(target.name);
    this.#excludedPeers = [...(host.labels === undefined ? [] : excluded), ...shadowed];
    this.#table.problems = [
      ...problems,
      ...failures,
      ...awaitingLabels.entries().map(([name, problem]) => ({ name, problem })),
    ];
    this.#peerBfd.update();
    this.#advertiser.refresh();
  }

  /** Keeps old sessions in `wanted` for a moment if all hosts restart them together, and the router will move their traffic meanwhile. */
  #delayReplacements(wanted: Map<string, PeerTarget>): void {
    const now = bootTimeMs();
    const until = earliest(this.#replacesAt, after(now, REPLACEMENT_DELAY_MS));
    this.#replacesAt = NEVER;
    if (now >= until) return;
    for (const [key, { target, session }] of this.#table.peers) {
      if (wanted.has(key) || !lacksGracefulRestart(session)) continue;
      const replacement = [...wanted].find(([, other]) => other.key === target.key);
      if (replacement === undefined) continue;
      const [nextKey, next] = replacement;
      if (mayBeRefused({ from: [target.config], to: [next.config] })) continue;
      wanted.delete(nextKey);
      // The new rules know the peer by its new name.
      wanted.set(key, { ...next, config: target.config });
      this.#replacesAt = until;
    }
    if (this.#replacesAt !== NEVER) this.#options.onSessionReplaced?.();
  }

  #stopUnwantedSessions(wanted: ReadonlyMap<string, PeerTarget>): void {
    for (const [key, { target, session }] of this.#table.peers) {
      if (wanted.has(key)) continue;
      // A new session may replace this one to the same router. In that case send no NOTIFICATION, so that the router retains the routes.
      const isReplaced = [...wanted].some(
        ([otherKey, other]) => isSameRouter(other, target) && !this.#table.peers.has(otherKey),
      );
      const why =
        this.#table.matchesNodeSelector(target) === false
          ? 'its node_selector no longer matches this node'
          : this.#table.hasPeerConfig(target.config)
            ? 'this host has a different router now'
            : 'removed from the configuration';
      if (isReplaced && lacksGracefulRestart(session)) this.#options.onSessionReplaced?.();
      session.stop(isReplaced ? undefined : cease(PEER_DE_CONFIGURED, why));
      this.#table.peers.delete(key);
    }
  }

  /** Starts or reconfigures the session with one peer. Returns a problem if the peer's password is unreadable. */
  #updatePeer(
    key: string,
    target: PeerTarget,
    isFormerGateway: boolean,
    config: BgpConfig,
  ): PeerProblem | undefined {
    const labels = this.#table.host?.labels;
    const existing = this.#table.peers.get(key);
    const canReuseRules =
      existing?.rules.isBuiltFrom(config.rules, labels) === true &&
      existing.target.ruleName === target.ruleName;
    const rules = canReuseRules
      ? existing.rules
      : new PeerRules(config.rules, this.#options.hostName, target.ruleName, labels);
    const inheritedRoutes =
      existing?.inheritedRoutes ?? this.#inheritedSessions.unclaimed.get(key)?.told ?? [];
    const scopeId = this.#table.scopeIdOf(target.nic) || (existing?.scopeId ?? 0);
    const connection = this.#connectionOf(target, target.config.passwordFile);
    // If the password is unreadable, an existing session keeps its old password, even across a restart, and no new session starts.
    const problem = connection.ok ? undefined : { name: target.name, problem: connection.error };
    // The kernel binds a link-local connection to the NIC's index. If the NIC was recreated with a new index, the connection is dead.
    let session = existing?.scopeId === scopeId ? existing.session : undefined;
    if (session === undefined) existing?.session.stop(undefined);
    if (connection.ok) {
      session?.reconfigure(target.name, connection.value, target.config.maxPrefixes);
      session ??= this.#startSession(key, target, connection.value);
    } else session ??= this.#resumeWithOldPassword(key, target);
    if (session === undefined) {
      this.#table.peers.delete(key);
      return problem;
    }
    const bfd = existing?.bfd;
    // After lbd restarts, treat a previous default gateway's session as just up. That gives the gateway one hold time to reconnect.
    const lastUpAt =
      lastEstablishedAt(session, existing?.lastUpAt) ?? (isFormerGateway ? bootTimeMs() : undefined);
    const isDeselected = this.#table.matchesNodeSelector(target) === false;
    const closesAt = isDeselected
      ? (existing?.closesAt ?? after(bootTimeMs(), GRACEFUL_SHUTDOWN_MS))
      : undefined;
    const carriedOverState = {
      inheritedRoutes,
      bfd,
      lastUpAt,
      closesAt,
      withdrawalTimes: existing?.withdrawalTimes ?? new Map<string, never>(),
    };
    this.#table.peers.set(key, {
      target,
      rules,
      session,
      scopeId,
      overLimitRoutes: new Set(),
      isFormerGateway,
      ...carriedOverState,
    });
    session.hostChanged();
    if (existing !== undefined && existing.isFormerGateway !== isFormerGateway) this.#options.onChange();
    return problem && { ...problem, hasSession: true };
  }

  /** Adds running sessions to `wanted` in two cases: the Node's labels are unknown, or the `node_selector` has just stopped matching. */
  #keepUnselectedSessions(unselected: readonly PeerTarget[], wanted: Map<string, PeerTarget>): void {
    for (const first of unselected) {
      const key = this.#sessionKey(first);
      const existing = this.#table.peers.get(key);
      const isKept =
        existing === undefined
          ? this.#inheritedSessions.unclaimed.has(key)
          : bootTimeMs() < (existing.closesAt ?? NEVER);
      if (!isKept) continue;
      // Several `[[bgp.peer]]` entries may describe this session. Prefer the entry that it already uses.
      const target =
        unselected.find((each) => each.key === first.key && each.config === existing?.target.config) ?? first;
      const others = [...wanted.values()];
      if (!this.#conflictsWith(target, others)) wanted.set(key, withUniqueName(target, others));
    }
  }

  #updateAgain(): void {
    if (this.#table.config !== undefined && this.#table.host !== undefined)
      this.update(this.#table.config, this.#table.host);
  }

  /** Whether a session is absent from `targets` only because its NIC is down or its source IP is missing. Such a session is kept. */
  #isTemporarilyMissing(target: PeerTarget, targets: readonly PeerTarget[]): boolean {
    const { config, nic, source } = target;
    const isConfigured = this.#table.hasPeerConfig(config);
    const isReplaced = targets.some((other) => isDeepStrictEqual(other.config, config) && other.nic === nic);
    const mayReturn = nic === undefined ? source !== undefined : this.#table.scopeIdOf(nic) !== 0;
    const isUnwanted =
      this.#table.matchesNodeSelector(target) === false || this.#conflictsWith(target, targets);
    return isConfigured && !isReplaced && mayReturn && !isUnwanted;
  }

  /** Whether `target` has the same source IP, router and port as one of `others`. The two sessions would reset each other. */
  #conflictsWith(target: PeerTarget, others: readonly PeerTarget[]): boolean {
    return others.some((other) => isSameSession(other, target, (each) => this.#table.sourceOf(each)));
  }

  /**
   * Sets the routes to advertise. `isLeaving` makes routers prefer other hosts before the withdrawal (RFC 8326). `isEarly` keeps the
   * routes from before a restart instead, as long as their VIPs are still on this host.
   */
  advertise(
    routes: ReadonlyMap<string, AdvertisableRoute>,
    { isLeaving = false, isEarly = false }: { readonly isLeaving?: boolean; readonly isEarly?: boolean } = {},
  ): void {
    this.#advertiser.setRoutes(routes, isLeaving, isEarly);
  }

  /** The NICs of sessions that outlive their configuration (previous gateway, `node_selector`). Router discovery must continue there. */
  lingeringSessionNics(): readonly string[] {
    return this.#table
      .list()
      .flatMap(({ isFormerGateway, target: { config, nic } }) =>
        isFormerGateway || config.nodeSelector !== undefined ? (nic ?? []) : [],
      );
  }

  #routerState(): Pick<RestartState, 'routers' | 'formerGateways'> {
    const former = this.#table.list().filter(({ isFormerGateway }) => isFormerGateway);
    const formerGateways = former.map(({ target: { address: ip, nic = '' } }) => ({ ip, nic }));
    return { routers: this.#table.host?.routers ?? new Map(), formerGateways };
  }

  /** Call this when a NIC comes back up. Idle sessions reconnect at once, and established sessions send a KEEPALIVE. */
  linkUp(): void {
    for (const { session } of this.#table.peers.values()) session.linkUp();
  }

  problems(): readonly PeerProblem[] {
    return this.#table.problems;
  }

  excluded(): readonly ExcludedPeer[] {
    return this.#excludedPeers;
  }

  get routerId(): Ip {
    return this.#table.config?.routerId ?? this.#defaultRouterId();
  }

  /** The state that the next lbd process needs to resume the sessions. */
  restartState(): RestartState {
    const routerState = this.#routerState();
    const peers = [...this.#table.peers].flatMap(([key, { session }]) => session.restartState(key) ?? []);
    return { peers, bfd: this.#peerBfd.sessions.restartState(), ...routerState };
  }

  /** Detaches from all sessions so that the next lbd process can resume them. Passes each socket to `keep`; returns the state to save. */
  async handOver(keep: (name: string, fd: number) => void): Promise<RestartState> {
    this.#closeTimers();
    const routerState = this.#routerState();
    const bfd = await this.#peerBfd.slowDownForRestart();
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
    this.#inheritedSessions.close();
    this.#peerBfd.sessions.close();
    return { peers, bfd, ...routerState };
  }

  /** Closes every session, with a NOTIFICATION unless `error` is undefined. */
  stop(error: BgpError | undefined): void {
    this.#closeTimers();
    for (const { session } of this.#table.peers.values()) session.stop(error);
    this.#table.peers.clear();
    this.#inheritedSessions.close();
    this.#peerBfd.sessions.close();
  }

  #closeTimers(): void {
    this.#advertiser.close();
    this.#gatewayPeers.close();
    this.#sessionCloseTimer.close();
  }

  #startSession(key: string, target: PeerTarget, connection: ConnectionTarget): PeerSession {
    const { logger, random, onChange, onAdvertised } = this.#options;
    const { config } = target;
    const { restartState: inherited, fd } = this.#inheritedSessions.claim(key);
    const session = new PeerSession({
      name: target.name,
      settings: {
        own: {
          ...this.#openFieldsOf(target),
          // The Restart State flag: lbd restarted and lost the connection. The router then does not wait for End-of-RIB (RFC 4724 4.1).
          hasRestarted: inherited !== undefined && fd === undefined,
          keptForwarding: fd !== undefined || this.#options.vipsInKernel().size > 0,
        },
        peerAsn: config.asn as Asn | undefined,
      },
      target: connection,
      maxPrefixes: config.maxPrefixes,
      nextHops: (negotiated, own) => this.#nextHops(target, negotiated, own),
      isIpMissing: (own) => this.#table.isOwnIpMissing(own),
      logger,
      random,
      onChange: () => {
        this.#peerBfd.startIfMissing(key);
        onChange();
      },
      onAdvertised,
      wait: this.#newWait(key, target),
      inherited: inherited === undefined || fd === undefined ? undefined : { fd, restartState: inherited },
    });
    session.start();
    return session;
  }

  /** Starts a session of the previous lbd process with the password that it had. Undefined without such a session, or if that file is gone. */
  #resumeWithOldPassword(key: string, target: PeerTarget): PeerSession | undefined {
    const passwordFile = this.#inheritedSessions.unclaimed.get(key)?.passwordFile;
    if (passwordFile === undefined) return undefined;
    const connection = this.#connectionOf(target, passwordFile ?? undefined);
    return connection.ok ? this.#startSession(key, target, connection.value) : undefined;
  }

  #newWait(key: string, target: PeerTarget): SessionWait | undefined {
    const { otherPrograms, onChange, onSessionReplaced } = this.#options;
    if (otherPrograms === undefined) return undefined;
    const { compat, knownRouters } = otherPrograms;
    const { address: router, nic, config } = target;
    const withAddresses = <T>(use: (addresses: SessionAddresses) => T): T | undefined => {
      const source = this.#table.peers.get(key)?.session.localIp ?? this.#table.sourceOf(target);
      return source && use({ source, router, scopeId: this.#table.scopeIdOf(nic), port: config.port });
    };
    return new SessionWait({
      findOtherSession: () =>
        withAddresses((addresses) => findOtherSession(addresses, compat, this.#inheritedInodes)),
      mayBePredecessor: (program) => mayBePredecessor(program, compat),
      reservedFor: () => withAddresses(({ source }) => knownRouters.reservedFor(target, source)),
      reserve: (program) => withAddresses(({ source }) => knownRouters.reserve(target, source, program)),
      hadOwnSession: knownRouters.has(target),
      onOwnSession: (isTakenOver) => {
        if (compat.length === 0) return;
        knownRouters[isTakenOver ? 'add' : 'delete'](target);
        // A reservation from before the migration must not apply again when `compat` is removed.
        withAddresses(({ source }) => knownRouters.release({ router: target, source }));
      },
      onLost: () => {
        if (compat.length > 0 && withAddresses((addresses) => otherConnections(addresses, compat))?.length)
          onSessionReplaced?.();
      },
      // A new session begins to wait before it is in the table.
      onChange: () =>
        queueMicrotask(() => {
          if (!this.#table.peers.has(key)) return;
          this.#peerBfd.update();
          onChange();
        }),
      now: bootTimeMs,
    });
  }

  /** Builds a session's key from every value whose change requires a new session, such as the fields of the OPEN message. */
  #sessionKey(target: PeerTarget): string {
    const { asn, routerId, holdTimeMs } = this.#openFieldsOf(target);
    return [target.key, asn, routerId, holdTimeMs, target.config.asn ?? '', target.config.ttlSecurity].join(
      ' ',
    );
  }

  #openFieldsOf({ config }: PeerTarget): Omit<OwnOpen, 'hasRestarted' | 'keptForwarding'> {
    return {
      asn: config.localAsn as Asn,
      routerId: this.routerId,
      holdTimeMs: config.holdTimeMs,
      restartTimeMs: config.holdTimeMs,
      hostName: this.#options.hostName,
    };
  }

  /** The default router ID. It stays the same across restarts, because a change would reset every session. */
  #defaultRouterId(): Ip {
    const savedRouterId = this.#options.restartState.peers[0]?.own.routerId;
    this.#cachedRouterId ??=
      savedRouterId ?? this.#table.host?.primaryIp ?? routerIdFromName(this.#options.hostName);
    return this.#cachedRouterId;
  }

  /** Returns the address, options and password for a peer's TCP connection, or an error text if the password file is unreadable. */
  #connectionOf(
    { address, nic, source, config }: PeerTarget,
    passwordFile: string | undefined,
  ): Result<ConnectionTarget, string> {
    const { port, ttlSecurity } = config;
    const target = { ip: address, port, scopeId: this.#table.scopeIdOf(nic), source, ttlSecurity };
    if (passwordFile === undefined) return ok({ ...target, password: new Uint8Array(0) });
    try {
      const password = this.#passwordsByFile.get(passwordFile) ?? this.#options.readPassword(passwordFile);
      this.#passwordsByFile.set(passwordFile, password);
      return ok({ ...target, password, passwordFile });
    } catch (error) {
      if (error instanceof LbdError) return fail(error.message);
      throw error;
    }
  }

  /**
   * Chooses each family's next hop: the session's source IP, or the host's IP of the other family on the same NIC. On a link-local
   * session, the router may have no IPv4 address. IPv4 routes then use the link-local next hop if the peer supports RFC 8950.
   */
  #nextHops(target: PeerTarget, session: Session, localIp: Ip | undefined): NextHops {
    const addresses = this.#table.host?.addresses ?? [];
    const nic = target.nic ?? addresses.find(({ ip }) => ip === localIp)?.nic;
    const ipOnNic = (family: Family) =>
      addresses.find(
        (address) => address.nic === nic && familyOf(address.ip) === family && !isLinkLocal(address.ip),
      )?.ip;
    const sessionFamily = localIp && familyOf(localIp);
    const v4 = sessionFamily === 'v4' ? localIp : ipOnNic('v4');
    const v6 = sessionFamily === 'v6' ? localIp : ipOnNic('v6');
    if (!session.hasExtendedNextHop) return { v4, v6 };
    return { v4: localIp !== undefined && isLinkLocal(localIp) ? localIp : (v4 ?? v6), v6 };
  }
}

export function lacksGracefulRestart({ state }: Pick<PeerSession, 'state'>): boolean {
  return state.status === 'established' && state.peer.restartTimeMs === undefined;
}

/** The router ID for a host without IPv4. Any number that is unique within the AS will do (RFC 6286). */
function routerIdFromName(hostName: string): Ip {
  const number = createHash('sha256').update(hostName).digest().readUInt32BE(0);
  return ipFromNumber('v4', BigInt(number || 1));
}
