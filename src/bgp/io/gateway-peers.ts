import { isDeepStrictEqual } from 'node:util';
import type { BgpConfig } from '../../config/types.ts';
import { after, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import {
  type Gateway,
  isGateway,
  type PeerTarget,
  peersOf,
  stickyGateways,
  unselectedSessions,
} from '../peers.ts';
import type { InheritedSessions } from './inherited-sessions.ts';
import { isEstablished, lastEstablishedAt, type PeerTable } from './peer-table.ts';

type GatewayPeersOptions = {
  readonly inherited: Pick<InheritedSessions, 'unclaimed'>;
  /** The routers that were already former gateways when lbd restarted. */
  readonly savedFormerGateways: readonly Gateway[];
  readonly sessionKeyOf: (target: PeerTarget) => string;
  /** A timeout expired, so the list of peers must be recomputed. */
  readonly onTimeout: () => void;
};

/** Tracks the default gateways for peers without an `address`, and keeps sessions with former gateways after the default route changes. */
export class GatewayPeers {
  readonly #table: PeerTable;
  readonly #options: GatewayPeersOptions;
  /** The host's default gateways, or the last known gateways while it has no default route. */
  #gateways: readonly Gateway[] = [];
  /** Ends the wait for an IPv4 default route on a host that has only an IPv6 default route. */
  readonly #ipv4Timer = new DeadlineTimer(() => {
    this.#gateways = [];
    this.#options.onTimeout();
  });
  readonly #formerTimer = new DeadlineTimer(() => this.#options.onTimeout());

  constructor(table: PeerTable, options: GatewayPeersOptions) {
    this.#table = table;
    this.#options = options;
  }

  /**
   * Returns the gateways to peer with. An IPv6 gateway replaces an IPv4 gateway only after the hold time: when a NIC or DHCP client
   * restarts, the IPv4 default route returns later than the IPv6 route. A session without its source IP lasts no longer either.
   */
  select({ peers }: BgpConfig, current: readonly Gateway[]): readonly Gateway[] {
    this.#gateways = stickyGateways(this.#gateways, current);
    const isWaiting = this.#gateways !== current && current.length > 0;
    if (!isWaiting) this.#ipv4Timer.set(NEVER);
    else if (this.#ipv4Timer.at === NEVER)
      this.#ipv4Timer.set(after(bootTimeMs(), Math.max(0, ...peers.map(({ holdTimeMs }) => holdTimeMs))));
    return this.#gateways;
  }

  /**
   * Returns the former gateways that stay peers in addition to `wanted`. Their routes are in use, so each stays while its session is up
   * and for the hold time after that. All stay until the new gateway has a session, because it may not speak BGP at all.
   */
  formerGateways(wanted: ReadonlyMap<string, PeerTarget>): ReadonlyMap<string, PeerTarget> {
    const now = bootTimeMs();
    const former = new Map(this.#inheritedGateways(wanted));
    for (const { target: existing, session, lastUpAt, isFormerGateway } of this.#table.peers.values()) {
      const isConfigured = this.#table.isConfigured(existing.config);
      if (
        !isGateway(existing.config) ||
        !(isConfigured || isFormerGateway) ||
        this.#table.isSelected(existing) === false
      )
        continue;
      const target = isConfigured ? existing : this.#withCurrentSettings(existing);
      if (target === undefined) continue;
      const { config, address, nic } = target;
      const seenAt = lastEstablishedAt(session, lastUpAt);
      // A router has only one session with this host, even if its settings changed.
      const isWanted = [...wanted.values()].some((each) => each.address === address && each.nic === nic);
      if (isWanted || seenAt === undefined) continue;
      const hasSuccessor = [...wanted].some(
        ([other, each]) =>
          isDeepStrictEqual(each.config, config) && isEstablished(this.#table.peers.get(other)),
      );
      if (!hasSuccessor || now <= after(seenAt, config.holdTimeMs))
        former.set(this.#options.sessionKeyOf(target), asFormer(target));
    }
    const holdTimes = [...former.values()].map(({ config }) => config.holdTimeMs);
    this.#formerTimer.set(former.size === 0 ? NEVER : after(now, Math.max(...holdTimes)));
    return former;
  }

  close(): void {
    this.#ipv4Timer.close();
    this.#formerTimer.close();
  }

  /** Applies reloaded settings to a former gateway; undefined if no `[[bgp.peer]]` has its `gateway` and `asn` any more. */
  #withCurrentSettings(target: PeerTarget): PeerTarget | undefined {
    const { gateway, asn } = target.config;
    const targets = this.#gatewayTargets([{ ip: target.address, nic: target.nic ?? '' }]);
    return targets.find(({ config }) => config.gateway === gateway && config.asn === asn);
  }

  #gatewayTargets(gateways: readonly Gateway[]): readonly PeerTarget[] {
    if (this.#table.config === undefined || this.#table.host === undefined) return [];
    const host = { ...this.#table.host, gateways, ipv6Gateways: gateways };
    const maybeSelected = host.labels === undefined ? unselectedSessions(this.#table.config, host) : [];
    return [...peersOf(this.#table.config, host).targets, ...maybeSelected].filter(({ config }) =>
      isGateway(config),
    );
  }

  /** Former gateways whose sessions from before the restart have not been resumed yet. */
  #inheritedGateways(wanted: ReadonlyMap<string, PeerTarget>): readonly (readonly [string, PeerTarget])[] {
    if (this.#options.inherited.unclaimed.size === 0) return [];
    return this.#gatewayTargets(this.#options.savedFormerGateways)
      .map((target) => [this.#options.sessionKeyOf(target), asFormer(target)] as const)
      .filter(([key]) => this.#options.inherited.unclaimed.has(key) && !wanted.has(key));
  }
}

/** Appends the IP to a former gateway's name, because the current gateway has the configured name. */
function asFormer(target: PeerTarget): PeerTarget {
  const { ruleName, address } = target;
  return { ...target, name: ruleName === address ? ruleName : `${ruleName} ${address}` };
}
