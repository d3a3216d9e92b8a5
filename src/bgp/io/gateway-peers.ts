import { isDeepStrictEqual } from 'node:util';
import type { BgpConfig } from '../../config/types.ts';
import { after, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import {
  followsDefaultGateway,
  type Gateway,
  type PeerTarget,
  peersOf,
  stickyGateways,
  unselectedSessions,
} from '../peers.ts';
import type { InheritedSessions } from './inherited-sessions.ts';
import { isEstablished, lastEstablishedAt, type PeerTable } from './peer-table.ts';

type GatewayPeersOptions = {
  readonly inherited: Pick<InheritedSessions, 'unclaimed'>;
  /** Previous default gateways that still had a BGP session when lbd restarted. */
  readonly savedFormerGateways: readonly Gateway[];
  readonly sessionKeyOf: (target: PeerTarget) => string;
  /** Called when a timer expires that may change which gateways lbd peers with. The caller must then recompute its peers. */
  readonly onTimeout: () => void;
};

/** Tracks the default gateways for peers without an `address`, and keeps sessions with former gateways after the default route changes. */
export class GatewayPeers {
  readonly #peerTable: PeerTable;
  readonly #options: GatewayPeersOptions;
  /** The host's default gateways, or the last known gateways while it has no default route. */
  #selectedGateways: readonly Gateway[] = [];
  /** Fires when the IPv4 default route has been missing for the hold time. lbd then peers with the IPv6 gateway instead. */
  readonly #ipv4WaitTimer = new DeadlineTimer(() => {
    this.#selectedGateways = [];
    this.#options.onTimeout();
  });
  readonly #formerGatewayTimer = new DeadlineTimer(() => this.#options.onTimeout());

  constructor(table: PeerTable, options: GatewayPeersOptions) {
    this.#peerTable = table;
    this.#options = options;
  }

  /**
   * Returns the default gateways to peer with. After a NIC or DHCP client restarts, the IPv4 default route returns later than the
   * IPv6 one. So lbd waits one hold time before it switches to an IPv6 gateway. By then, the IPv4 session has expired anyway.
   */
  select({ peers }: BgpConfig, current: readonly Gateway[]): readonly Gateway[] {
    this.#selectedGateways = stickyGateways(this.#selectedGateways, current);
    const awaitsIpv4Route = this.#selectedGateways !== current && current.length > 0;
    if (!awaitsIpv4Route) this.#ipv4WaitTimer.set(NEVER);
    else if (this.#ipv4WaitTimer.at === NEVER)
      this.#ipv4WaitTimer.set(after(bootTimeMs(), Math.max(0, ...peers.map(({ holdTimeMs }) => holdTimeMs))));
    return this.#selectedGateways;
  }

  /**
   * Returns the previous default gateways to keep peering with, because they still use this host's routes. lbd drops one when its
   * session has been down for the hold time. The new gateway must also have a session first, because it may not speak BGP.
   */
  formerGateways(wanted: ReadonlyMap<string, PeerTarget>): ReadonlyMap<string, PeerTarget> {
    const now = bootTimeMs();
    const formerTargets = new Map(this.#inheritedGateways(wanted));
    for (const { target: existing, session, lastUpAt, isFormerGateway } of this.#peerTable.peers.values()) {
      const hasSameConfig = this.#peerTable.hasPeerConfig(existing.config);
      if (
        !followsDefaultGateway(existing.config) ||
        !(hasSameConfig || isFormerGateway) ||
        this.#peerTable.matchesNodeSelector(existing) === false
      )
        continue;
      const target = hasSameConfig ? existing : this.#withCurrentSettings(existing);
      if (target === undefined) continue;
      const { config, address, nic } = target;
      const lastUpTime = lastEstablishedAt(session, lastUpAt);
      // Skip a router that is in `wanted`, even with other settings: it can have only one session with this host.
      const isCurrentPeer = [...wanted.values()].some((each) => each.address === address && each.nic === nic);
      if (isCurrentPeer || lastUpTime === undefined) continue;
      const hasSuccessor = [...wanted].some(
        ([other, each]) =>
          isDeepStrictEqual(each.config, config) && isEstablished(this.#peerTable.peers.get(other)),
      );
      if (!hasSuccessor || now <= after(lastUpTime, config.holdTimeMs))
        formerTargets.set(this.#options.sessionKeyOf(target), withFormerGatewayName(target));
    }
    const holdTimes = [...formerTargets.values()].map(({ config }) => config.holdTimeMs);
    this.#formerGatewayTimer.set(formerTargets.size === 0 ? NEVER : after(now, Math.max(...holdTimes)));
    return formerTargets;
  }

  close(): void {
    this.#ipv4WaitTimer.close();
    this.#formerGatewayTimer.close();
  }

  /** Applies the reloaded `[[bgp.peer]]` to a previous default gateway; undefined if no entry has the same `gateway` and `asn`. */
  #withCurrentSettings(target: PeerTarget): PeerTarget | undefined {
    const { gateway, asn } = target.config;
    const targets = this.#gatewayTargets([{ ip: target.address, nic: target.nic ?? '' }]);
    return targets.find(({ config }) => config.gateway === gateway && config.asn === asn);
  }

  #gatewayTargets(gateways: readonly Gateway[]): readonly PeerTarget[] {
    if (this.#peerTable.config === undefined || this.#peerTable.host === undefined) return [];
    const host = { ...this.#peerTable.host, gateways, ipv6Gateways: gateways };
    const maybeSelected = host.labels === undefined ? unselectedSessions(this.#peerTable.config, host) : [];
    return [...peersOf(this.#peerTable.config, host).targets, ...maybeSelected].filter(({ config }) =>
      followsDefaultGateway(config),
    );
  }

  /** Returns the previous default gateways whose sessions were saved before lbd restarted and have not been resumed yet. */
  #inheritedGateways(wanted: ReadonlyMap<string, PeerTarget>): readonly (readonly [string, PeerTarget])[] {
    if (this.#options.inherited.unclaimed.size === 0) return [];
    return this.#gatewayTargets(this.#options.savedFormerGateways)
      .map((target) => [this.#options.sessionKeyOf(target), withFormerGatewayName(target)] as const)
      .filter(([key]) => this.#options.inherited.unclaimed.has(key) && !wanted.has(key));
  }
}

/** Renames the session with a previous default gateway by appending its IP, because the current gateway uses the configured name. */
function withFormerGatewayName(target: PeerTarget): PeerTarget {
  const { ruleName, address } = target;
  return { ...target, name: ruleName === address ? ruleName : `${ruleName} ${address}` };
}
