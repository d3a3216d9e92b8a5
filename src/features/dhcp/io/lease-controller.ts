import { poolContains } from '../../../config/pool-rules.ts';
import { type PoolsConfig, servingPools } from '../../../config/serving-pools.ts';
import type { Config } from '../../../config/types.ts';
import type { Controller } from '../../../daemon/controllers/controller.ts';
import { problem, truncateProblems } from '../../../daemon/messages/problems/problem.ts';
import type { Problem, ServiceLease } from '../../../daemon/types.ts';
import type { Nic } from '../../../iface/host/nic.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import { nicOfPool } from '../../../iface/host/range-placement.ts';
import type { DesiredAddress } from '../../../iface/types.ts';
import type { Renumberings } from '../../../ipam/renumber.ts';
import { recordedSource } from '../../../ipam/status-records.ts';
import type { AddressAvailability, Allocation } from '../../../ipam/types.ts';
import type { KubeCluster } from '../../../kube/io/cluster.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import type { RecordedLease } from '../../../lib/allocated-message.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Random } from '../../../lib/prng.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import type { DhcpIdentity } from '../dhcp-codec.ts';
import { isLeaseLost, type Lease } from '../lease.ts';
import { isUsedElsewhere, type LeasePlan, type PlannedLease, planLeases, renumberingOf } from '../leases.ts';
import { DhcpClient, type WantedLease } from './dhcp-client.ts';
import { leaseIdentities } from './lease-identity.ts';

export type LeaseControllerOptions = {
  readonly config: Config;
  readonly cluster: Pick<
    KubeCluster,
    'services' | 'hasUnconfirmedDeletedServices' | 'mayAllocate' | 'clusterUid'
  >;
  readonly allocations: () => readonly Allocation[];
  readonly host: () => HostView;
  readonly isHeld: (ip: Ip) => boolean;
  /** Whether an unallocated address is available to a Service. */
  readonly availabilityOf: (ip: Ip) => AddressAvailability;
  readonly random: Random;
  readonly onChange: () => void;
  readonly logger: Logger;
};

type ActiveLease = PlannedLease & Pick<WantedLease, 'identity'> & { readonly nic: Nic | undefined };

/**
 * Maintains the DHCP leases of Services. The host that allocates VIPs acquires and renews all of them. Each VIP's owner also renews
 * that VIP's lease, even without the API server.
 */
export class LeaseController implements Controller {
  readonly #options: LeaseControllerOptions;
  readonly #client: DhcpClient;
  #config: PoolsConfig;
  #plan: LeasePlan | undefined;
  /** Each Service's DHCP MAC and host name. Covers all leases, so that all hosts choose the same names. Needs the cluster UID. */
  #dhcpIdentities: ReadonlyMap<ServiceKey, DhcpIdentity> = new Map();
  /** The DHCP leases that this host requests and renews, by Service. */
  #activeLeases: ReadonlyMap<ServiceKey, ActiveLease> = new Map();

  constructor(options: LeaseControllerOptions) {
    const { config, logger, random, onChange } = options;
    this.#options = options;
    this.#config = config;
    this.#client = new DhcpClient({ logger, random, onChange });
  }

  reconfigure(config: Config): void {
    this.#config = config;
  }

  apply(): void {
    const { cluster, allocations } = this.#options;
    const plan = planLeases({
      pools: servingPools(this.#config),
      allocations: allocations(),
      services: cluster.services(),
      isAllocator: cluster.mayAllocate(),
    });
    const isIdle = this.#plan === undefined && plan.leases.length === 0;
    if (isIdle) return;
    this.#plan = plan;
    const uid = cluster.clusterUid();
    const services = plan.leases.map(({ service }) => service);
    this.#dhcpIdentities = uid === undefined ? new Map() : leaseIdentities(uid, services);
    this.#maintainLeases(plan);
    for (const active of this.#activeLeases.values())
      if (this.#isLeasedIpInUse(active)) this.#client.decline(active.identity.mac);
  }

  /** Call it when this host acquires or releases a VIP. A new owner renews the VIP's DHCP lease at once. */
  onVipMoved(ip: Ip): void {
    const lease = this.#plan?.leases.find(({ request }) => request.ip === ip);
    if (this.#plan === undefined || lease === undefined) return;
    this.#maintainLeases(this.#plan);
    const active = this.#activeLeases.get(lease.service);
    if (active !== undefined && this.#options.isHeld(ip)) this.#client.renewNow(active.identity.mac);
  }

  #maintainLeases(plan: LeasePlan): void {
    const { cluster, isHeld } = this.#options;
    const isAllocator = cluster.mayAllocate();
    const active = plan.leases.flatMap((lease): readonly ActiveLease[] => {
      const identity = this.#dhcpIdentities.get(lease.service);
      if (identity === undefined) return [];
      const { ip } = lease.request;
      if (!isAllocator && (ip === undefined || !isHeld(ip))) return [];
      const nic = this.#nicFor(lease);
      // This host has no NIC in the subnet. Leave the lease to the hosts that do, one of which owns the VIP.
      if (nic === undefined && lease.request.isInStatus) return [];
      return [{ ...lease, nic, identity }];
    });
    this.#activeLeases = new Map(active.map((lease) => [lease.service, lease]));
    const mayRelease = isAllocator && !cluster.hasUnconfirmedDeletedServices();
    this.#client.setLeases(
      active.map((lease) => ({
        ...lease,
        serviceKey: lease.service,
        recordedLease: () => recordedSource(cluster.services().get(lease.service)).lease,
        isUsable: (ip) => this.#isOfferUsable(ip, lease),
      })),
      (service, ip) => mayRelease && !this.#serviceHasVip(service, ip),
    );
  }

  /** The DHCP servers that granted the leases which this host maintains. */
  servers(): ReadonlySet<Ip> {
    return new Set(
      [...this.#activeLeases.keys()].flatMap((service) => this.#leaseStateOf(service)?.granted?.server ?? []),
    );
  }

  /** The DHCP lease that a server last confirmed to this host. Returns the same object until the next renewal. */
  leaseOf(service: ServiceKey): RecordedLease | undefined {
    return this.#leaseStateOf(service)?.granted;
  }

  /** The address that a server granted to the Service, unless another machine turned out to use it. */
  grantedIpsOf(service: ServiceKey): readonly Ip[] {
    const grantedIp = this.#leaseStateOf(service)?.granted?.ip;
    const active = this.#activeLeases.get(service);
    return grantedIp === undefined || active === undefined || this.#isLeasedIpInUse(active)
      ? []
      : [grantedIp];
  }

  /** The Services to which DHCP has leased a new address. Each gets the new address as a VIP and also keeps its old VIP. */
  renumberings(): Renumberings {
    return new Map(
      [...this.#activeLeases.values()].flatMap((active) => {
        const renumbering = renumberingOf(active, this.#leaseStateOf(active.service)?.granted?.ip);
        return renumbering === undefined ? [] : [[active.service, renumbering] as const];
      }),
    );
  }

  /** Marks the VIPs whose DHCP lease is lost. If another machine starts using such an address, lbd does not defend it. */
  markExpiredLeases(addresses: readonly DesiredAddress[]): readonly DesiredAddress[] {
    const lostVips = new Set(this.#plan?.formerVips);
    const now = bootTimeMs();
    for (const { service, request } of this.#activeLeases.values()) {
      const lease = this.#leaseStateOf(service);
      if (request.ip !== undefined && lease !== undefined && isLeaseLost(lease, request.ip, now))
        lostVips.add(request.ip);
    }
    if (lostVips.size === 0) return addresses;
    return addresses.map((address) =>
      lostVips.has(address.ip) ? { ...address, isLeaseLost: true } : address,
    );
  }

  /** Why a Service is still waiting for a DHCP lease, or undefined if it is not. */
  pendingReasonOf(service: ServiceKey): string | undefined {
    const active = this.#activeLeases.get(service);
    return active === undefined || active.request.isInStatus ? undefined : this.#problemOf(active);
  }

  /** The Service's DHCP identity, lease and problem, for `lbctl explain`. Undefined for a Service that does not use DHCP. */
  explain(service: ServiceKey): ServiceLease | undefined {
    const identity = this.#dhcpIdentities.get(service);
    if (identity === undefined) return undefined;
    const active = this.#activeLeases.get(service);
    const granted = this.#leaseStateOf(service)?.granted;
    const problemText = active && this.#problemOf(active);
    return {
      ...identity,
      ...(granted && { ip: granted.ip, server: granted.server }),
      ...(granted &&
        Number.isFinite(granted.expiresAt) && { leftMs: Math.round(granted.expiresAt - bootTimeMs()) }),
      ...(problemText === undefined ? {} : { problem: problemText }),
    };
  }

  problems(): readonly Problem[] {
    const failing = [...this.#activeLeases.values()].flatMap((active) => {
      const { service, request } = active;
      const reason = this.#problemOf(active);
      const variant = request.isInStatus ? 'keeps' : 'waits';
      return reason ? problem('dhcp', { variant, service, address: request.ip ?? '', reason }) : [];
    });
    const overLimit = (this.#plan?.overLimit ?? []).map(({ service, pool, request }) =>
      problem('dhcp', { variant: 'limit', service, pool, address: request.ip ?? '' }),
    );
    return truncateProblems([...failing, ...overLimit]);
  }

  close(): void {
    this.#client.close();
  }

  #leaseStateOf(service: ServiceKey): Lease | undefined {
    const active = this.#activeLeases.get(service);
    return active && this.#client.leaseOf(active.identity.mac);
  }

  /** Whether the Service `name` still has the VIP. It keeps the VIP even when its pool is removed or stops using DHCP. */
  #serviceHasVip(name: string, ip: Ip): boolean {
    return this.#options.allocations().some((each) => {
      const hasAddresses = each.kind !== 'refused' && each.kind !== 'release';
      return each.service === name && hasAddresses && each.addresses.includes(ip);
    });
  }

  #isLeasedIpInUse(active: ActiveLease): boolean {
    const grantedIp = this.#leaseStateOf(active.service)?.granted?.ip;
    return grantedIp !== undefined && this.#isUsedElsewhere(grantedIp, active);
  }

  #problemOf({ service, pool, nic, request }: ActiveLease): string | undefined {
    if (nic === undefined) return `no NIC of this host is up in the subnet of pool "${pool}"`;
    const lease = this.#leaseStateOf(service);
    if (lease === undefined) return undefined;
    const { granted, timeoutCount, refusalCount, offeredIp, ignoredServer } = lease;
    const ip = granted?.ip ?? request.ip;
    if (refusalCount > 0) {
      const offer = offeredIp === undefined ? '' : `, and offers ${offeredIp}`;
      return `the DHCP server refuses to lease ${ip ?? `an address of pool "${pool}"`}${offer}`;
    }
    if (timeoutCount === 0) return undefined;
    return ignoredServer === undefined
      ? `no DHCP server responds on ${nic.name}`
      : `the DHCP server that granted its lease does not respond on ${nic.name}; lbd ignores the server ${ignoredServer} until the lease expires`;
  }

  #nicFor({ pool, request: { ip } }: PlannedLease): Nic | undefined {
    const host = this.#options.host();
    const selection = ip === undefined ? undefined : selectNic(ip, host);
    if (selection?.kind === 'nic') return selection.nic;
    return nicOfPool(this.#config.pools.find(({ name }) => name === pool)?.ranges ?? [], host);
  }

  #isOfferUsable(ip: Ip, lease: PlannedLease): boolean {
    const leasePool = this.#config.pools.find(({ name }) => name === lease.pool);
    return leasePool !== undefined && poolContains(leasePool, ip) && !this.#isUsedElsewhere(ip, lease);
  }

  #isUsedElsewhere(ip: Ip, lease: PlannedLease): boolean {
    const isBlocked = (free: Ip) => this.#options.availabilityOf(free).kind === 'blocked';
    return this.#plan !== undefined && isUsedElsewhere(ip, lease, this.#plan, isBlocked);
  }
}
