import { poolContains } from '../../../../config/pool-rules.ts';
import { type PoolsConfig, servingPools } from '../../../../config/serving-pools.ts';
import type { Config } from '../../../../config/types.ts';
import { type HostView, type Nic, selectNic } from '../../../../iface/host/nic-selection.ts';
import { nicOfPool } from '../../../../iface/host/range-placement.ts';
import type { DesiredAddress } from '../../../../iface/types.ts';
import type { Renumberings } from '../../../../ipam/renumber.ts';
import { type RecordedLease, recordedSource } from '../../../../ipam/source-record.ts';
import type { AddressAvailability, Allocation } from '../../../../ipam/types.ts';
import type { KubeCluster } from '../../../../kube/io/cluster.ts';
import type { ServiceKey } from '../../../../kube/types.ts';
import type { Ip } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import type { Random } from '../../../../lib/prng.ts';
import { bootTimeMs } from '../../../../sys/clock.ts';
import type { Part } from '../../../controllers/part.ts';
import { listAll, problem } from '../../../messages/problem.ts';
import type { Problem, ServiceLease } from '../../../types.ts';
import type { DhcpIdentity } from '../dhcp-codec.ts';
import { isLost, type Lease } from '../lease.ts';
import { isTaken, type LeasePlan, type PlannedLease, planLeases, renumberingFor } from '../leases.ts';
import { DhcpClient, type WantedLease } from './dhcp-client.ts';
import { leaseIdentities } from './lease-identity.ts';

export type LeaseServiceOptions = {
  readonly config: Config;
  readonly cluster: Pick<KubeCluster, 'services' | 'servicesDoubted' | 'mayAllocate' | 'clusterUid'>;
  readonly allocations: () => readonly Allocation[];
  readonly host: () => HostView;
  /** Whether this host has the VIP. */
  readonly isHeld: (ip: Ip) => boolean;
  /** Whether an unallocated address is available to a Service. */
  readonly verdict: (ip: Ip) => AddressAvailability;
  readonly random: Random;
  readonly onChange: () => void;
  readonly logger: Logger;
};

type Kept = PlannedLease & Pick<WantedLease, 'identity'> & { readonly nic: Nic | undefined };

/**
 * Maintains the leases of pools with `ipam = "dhcp"`. The allocator acquires leases for new Services and renews all of them. A VIP's
 * owner also renews its lease, which works without the API server.
 */
export class LeaseService implements Part {
  readonly #options: LeaseServiceOptions;
  readonly #client: DhcpClient;
  #config: PoolsConfig;
  #plan: LeasePlan | undefined;
  /** Covers every lease in the plan, so that all hosts choose the same host names. Empty until the cluster's UID is known. */
  #identities: ReadonlyMap<ServiceKey, DhcpIdentity> = new Map();
  /** The leases that this host maintains, by Service. */
  #kept: ReadonlyMap<ServiceKey, Kept> = new Map();

  constructor(options: LeaseServiceOptions) {
    const { config, logger, random, onChange } = options;
    this.#options = options;
    this.#config = config;
    this.#client = new DhcpClient({ logger, random, onChange });
  }

  reconfigure(config: Config): void {
    this.#config = config;
  }

  plan(): void {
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
    this.#identities = uid === undefined ? new Map() : leaseIdentities(uid, services);
    this.#keep(plan);
    for (const kept of this.#kept.values())
      if (this.#isGrantTaken(kept)) this.#client.decline(kept.identity.mac);
  }

  /** Call it when this host acquires or releases a VIP. A new owner confirms the lease at once. */
  moved(ip: Ip): void {
    const lease = this.#plan?.leases.find(({ request }) => request.ip === ip);
    if (this.#plan === undefined || lease === undefined) return;
    this.#keep(this.#plan);
    const kept = this.#kept.get(lease.service);
    if (kept !== undefined && this.#options.isHeld(ip)) this.#client.confirm(kept.identity.mac);
  }

  #keep(plan: LeasePlan): void {
    const { cluster, isHeld } = this.#options;
    const isAllocator = cluster.mayAllocate();
    const kept = plan.leases.flatMap((lease): readonly Kept[] => {
      const identity = this.#identities.get(lease.service);
      if (identity === undefined) return [];
      const { ip } = lease.request;
      if (!isAllocator && (ip === undefined || !isHeld(ip))) return [];
      const nic = this.#nicFor(lease);
      // This host has no NIC in the subnet. Leave the lease to the hosts that do, one of which owns the VIP.
      if (nic === undefined && lease.request.hasIt) return [];
      return [{ ...lease, nic, identity }];
    });
    this.#kept = new Map(kept.map((lease) => [lease.service, lease]));
    const mayRelease = isAllocator && !cluster.servicesDoubted();
    this.#client.want(
      kept.map((lease) => ({
        ...lease,
        name: lease.service,
        recorded: () => recordedSource(cluster.services().get(lease.service)).lease,
        isUsable: (ip) => this.#isUsable(ip, lease),
      })),
      (service, ip) => mayRelease && !this.#isInUse(service, ip),
    );
  }

  /** The DHCP servers that granted the leases which this host maintains. */
  servers(): ReadonlySet<Ip> {
    return new Set(
      [...this.#kept.keys()].flatMap((service) => this.#stateOf(service)?.granted?.server ?? []),
    );
  }

  /** The lease that a server last confirmed to this host. The object keeps its identity until the next renewal. */
  leaseOf(service: ServiceKey): RecordedLease | undefined {
    return this.#stateOf(service)?.granted;
  }

  /** The address that a server granted to the Service, unless another machine turned out to use it. */
  recordedFor(service: ServiceKey): readonly Ip[] {
    const given = this.#stateOf(service)?.granted?.ip;
    const kept = this.#kept.get(service);
    return given === undefined || kept === undefined || this.#isGrantTaken(kept) ? [] : [given];
  }

  /** The Services that were granted an address other than their VIP. Each gets the new VIP in addition to the old one. */
  renumberings(): Renumberings {
    return new Map(
      [...this.#kept.values()].flatMap((kept) => {
        const renumbering = renumberingFor(kept, this.#stateOf(kept.service)?.granted?.ip);
        return renumbering === undefined ? [] : [[kept.service, renumbering] as const];
      }),
    );
  }

  /** Sets `isLost` on VIPs whose lease is gone. lbd does not defend these against another machine that claims them. */
  marked(addresses: readonly DesiredAddress[]): readonly DesiredAddress[] {
    const lost = new Set(this.#plan?.former);
    const now = bootTimeMs();
    for (const { service, request } of this.#kept.values()) {
      const lease = this.#stateOf(service);
      if (request.ip !== undefined && lease !== undefined && isLost(lease, request.ip, now))
        lost.add(request.ip);
    }
    if (lost.size === 0) return addresses;
    return addresses.map((address) => (lost.has(address.ip) ? { ...address, isLost: true } : address));
  }

  /** Why a Service is still waiting for a lease, or undefined if it is not. */
  obstacleOf(service: ServiceKey): string | undefined {
    const kept = this.#kept.get(service);
    return kept === undefined || kept.request.hasIt ? undefined : this.#troubleOf(kept);
  }

  /** Returns undefined for a Service that does not use DHCP. */
  explain(service: ServiceKey): ServiceLease | undefined {
    const identity = this.#identities.get(service);
    if (identity === undefined) return undefined;
    const kept = this.#kept.get(service);
    const granted = this.#stateOf(service)?.granted;
    const trouble = kept && this.#troubleOf(kept);
    return {
      ...identity,
      ...(granted && { ip: granted.ip, server: granted.server }),
      ...(granted && Number.isFinite(granted.until) && { leftMs: Math.round(granted.until - bootTimeMs()) }),
      ...(trouble === undefined ? {} : { problem: trouble }),
    };
  }

  codedProblems(): readonly Problem[] {
    const troubles = [...this.#kept.values()].flatMap((kept) => {
      const trouble = this.#troubleOf(kept);
      const { service, request } = kept;
      const state = request.hasIt ? `keeps ${request.ip}` : 'is waiting for a VIP';
      return trouble === undefined ? [] : [problem('dhcp', `${service} ${state}: ${trouble}`, { service })];
    });
    const beyond = (this.#plan?.beyond ?? []).map(({ service, pool, request }) => {
      const text = `${service} has no lease for ${request.ip}: max_leases of pool "${pool}" is too low`;
      return problem('dhcp', text, { service, pool });
    });
    return listAll([...troubles, ...beyond]);
  }

  close(): void {
    this.#client.close();
  }

  #stateOf(service: ServiceKey): Lease | undefined {
    const kept = this.#kept.get(service);
    return kept && this.#client.leaseOf(kept.identity.mac);
  }

  /** A Service keeps its VIP when its pool is removed or stops using DHCP. */
  #isInUse(name: string, ip: Ip): boolean {
    return this.#options.allocations().some((each) => {
      const hasAddresses = each.kind !== 'refused' && each.kind !== 'release';
      return each.service === name && hasAddresses && each.addresses.includes(ip);
    });
  }

  #isGrantTaken(kept: Kept): boolean {
    const given = this.#stateOf(kept.service)?.granted?.ip;
    return given !== undefined && this.#isTaken(given, kept);
  }

  #troubleOf({ service, pool, nic, request }: Kept): string | undefined {
    if (nic === undefined) return `no NIC of this host is up in the subnet of pool "${pool}"`;
    const lease = this.#stateOf(service);
    if (lease === undefined) return undefined;
    const { granted, silences, denials, instead, ignored } = lease;
    const ip = granted?.ip ?? request.ip;
    if (denials > 0) {
      const offer = instead === undefined ? '' : `, and offers ${instead}`;
      return `the DHCP server refuses to lease ${ip ?? `an address of pool "${pool}"`}${offer}`;
    }
    if (silences === 0) return undefined;
    return ignored === undefined
      ? `no DHCP server responds on ${nic.name}`
      : `the DHCP server that granted its lease does not respond on ${nic.name}; lbd ignores the server ${ignored} until the lease expires`;
  }

  #nicFor({ pool, request: { ip } }: PlannedLease): Nic | undefined {
    const host = this.#options.host();
    const selection = ip === undefined ? undefined : selectNic(ip, host);
    if (selection?.kind === 'nic') return selection.nic;
    return nicOfPool(this.#config.pools.find(({ name }) => name === pool)?.ranges ?? [], host);
  }

  #isUsable(ip: Ip, lease: PlannedLease): boolean {
    const own = this.#config.pools.find(({ name }) => name === lease.pool);
    return own !== undefined && poolContains(own, ip) && !this.#isTaken(ip, lease);
  }

  #isTaken(ip: Ip, lease: PlannedLease): boolean {
    const isBlocked = (free: Ip) => this.#options.verdict(free).kind === 'blocked';
    return this.#plan !== undefined && isTaken(ip, lease, this.#plan, isBlocked);
  }
}
