import { isDeepStrictEqual } from 'node:util';
import type { BgpConfig, BgpPeerConfig } from '../../config/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { sourceTowards } from '../../sys/sockets/source-address.ts';
import { type BgpHostView, isLinkLocal, type PeerProblem, type PeerTarget } from '../peers.ts';
import type { PeerRules } from '../rules.ts';
import { selectsNode } from '../selectors.ts';
import type { Route } from '../types.ts';
import type { BfdTarget } from './bfd-thread.ts';
import type { PeerSession } from './peer-session.ts';

export type Peer = {
  readonly target: PeerTarget;
  readonly session: PeerSession;
  readonly rules: PeerRules;
  /** The NIC's index if the peer's address is link-local, otherwise 0. */
  readonly scopeId: number;
  /** The routes that lbd had advertised to this peer before it restarted. */
  readonly inheritedRoutes: readonly Route[];
  /** When the session was last seen established; undefined if never. */
  readonly lastUpAt: Instant | undefined;
  /** The peer was this host's default gateway, and another router has replaced it. */
  readonly isFormerGateway: boolean;
  /** When lbd will close the session because the peer's `node_selector` no longer matches this node; undefined while it matches. */
  readonly closesAt: Instant | undefined;
  /** Keys of the routes that are withheld because they exceed `max_prefixes`. Set by `Advertiser`. */
  overLimitRoutes: ReadonlySet<string>;
  /** When to withdraw each advertised route that a rule's `node_selector` now assigns to other nodes. Set by `Advertiser`. */
  withdrawalTimes: ReadonlyMap<string, Instant>;
  /** The addresses and interval of the peer's BFD session. `PeerBfd` sets them, and keeps them while the source IP is missing. */
  bfd: BfdTarget | undefined;
};

/** The current BGP peers, with the configuration and host state that they come from. `Speaker` writes it, and its components read it. */
export class PeerTable {
  readonly peers = new Map<string, Peer>();
  config: BgpConfig | undefined;
  host: BgpHostView | undefined;
  /** Configured peers for which no session can start. */
  problems: readonly PeerProblem[] = [];
  readonly #ifIndexOf: (nic: string) => number;

  constructor(ifIndexOf: (nic: string) => number) {
    this.#ifIndexOf = ifIndexOf;
  }

  list(): readonly Peer[] {
    return [...this.peers.values()];
  }

  hasPeerConfig(peerConfig: BgpPeerConfig): boolean {
    return this.config?.peers.some((peer) => isDeepStrictEqual(peer, peerConfig)) === true;
  }

  /** Whether the peer's `node_selector` matches this host; undefined while the Node's labels are unknown. */
  matchesNodeSelector({ config }: PeerTarget): boolean | undefined {
    return selectsNode(config.nodeSelector, this.host?.labels);
  }

  /** Whether the host currently lacks this IP of its own, for example because the NIC is down. */
  isOwnIpMissing(localIp: Ip): boolean {
    return !isLinkLocal(localIp) && this.host?.addresses.some(({ ip }) => ip === localIp) !== true;
  }

  scopeIdOf(nic: string | undefined): number {
    return nic === undefined ? 0 : this.#ifIndexOf(nic);
  }

  sourceOf({ address, nic, source }: PeerTarget): Ip | undefined {
    return source ?? sourceTowards(address, this.scopeIdOf(nic));
  }
}

export function isEstablished(peer: Pick<Peer, 'session'> | undefined): boolean {
  return peer?.session.state.status === 'established';
}

/** Whether the load balancer that lbd replaces still has the session, and so advertises for this host. */
export function isAwaited({ session }: Pick<Peer, 'session'>): boolean {
  return session.wait?.awaitedSince !== undefined;
}

/** Returns when the BGP session was last seen established; undefined if never. `previous` is the result of the last call. */
export function lastEstablishedAt(session: PeerSession, previous: Instant | undefined): Instant | undefined {
  if (isEstablished({ session })) return bootTimeMs();
  return previous ?? (session.establishedCount > 0 ? bootTimeMs() : undefined);
}
