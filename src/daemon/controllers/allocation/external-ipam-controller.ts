import type { Config, ExternalIpamConfig, PoolConfig } from '../../../config/types.ts';
import { ownerTagOf } from '../../../ipam/external/owner-tag.ts';
import { wantedRecords } from '../../../ipam/external/wanted.ts';
import { connectExternalIpam } from '../../../ipam/io/connect-external-ipam.ts';
import { compilePools, isInPool, locate } from '../../../ipam/pools.ts';
import type { Renumberings } from '../../../ipam/renumber.ts';
import type { AddressAvailability, Allocation, ExternalIpamLookup, PoolUsage } from '../../../ipam/types.ts';
import type { KubeCluster } from '../../../kube/io/cluster.ts';
import type { EventNote, ServiceKey } from '../../../kube/types.ts';
import { compareIps, type Ip, type IpRange } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { problem, problemIf } from '../../messages/problems/problem.ts';
import type { VipPlan } from '../../plan/vip-plan.ts';
import type { Problem } from '../../types.ts';
import type { Controller } from '../controller.ts';
import { IpamSync } from './external-ipam-sync.ts';

/** What the allocation needs to know about DHCP leases. */
export type DhcpLeases = {
  grantedIpsOf(service: ServiceKey): readonly Ip[];
  renumberings(): Renumberings;
  /** Why the Service has no DHCP lease yet. */
  pendingReasonOf(service: ServiceKey): string | undefined;
  problems(): readonly unknown[];
};

export type ExternalIpamOptions = {
  readonly config: Config;
  readonly cluster: Pick<KubeCluster, 'services' | 'hasUnconfirmedDeletedServices' | 'allocatorUid'>;
  readonly allocations: () => readonly Allocation[];
  /** Whether an IP is free according to all other checks: ARP or NDP probes, host IPs and aggregates. */
  readonly availabilityOf: (ip: Ip) => AddressAvailability;
  /** The DHCP client, which acts as the IPAM for pools with `ipam = "dhcp"`. */
  readonly leases?: DhcpLeases;
  readonly onChange: () => void;
  readonly logger: Logger;
  /** Overrides the first retry delay, for tests. */
  readonly retryFirstMs?: number;
};

const MAX_LISTED_REJECTIONS = 5;

/** Connects pools to their external IPAMs, such as NetBox. Only the allocator reads and writes them. */
export class ExternalIpamController implements Controller, ExternalIpamLookup {
  readonly #options: ExternalIpamOptions;
  #config: Pick<Config, 'pools' | 'externalIpams'>;
  #syncLoops: ReadonlyMap<string, IpamSync> = new Map();
  /** The UID of the allocator's Kubernetes Lease. The IPAM sync loops restart when it changes. */
  #leaseUid: string | undefined;
  #cachedPools: readonly PoolConfig[] = [];
  #fullRangesByIpam: ReadonlyMap<string, readonly IpRange[]> = new Map();
  #takenIpsCache: { readonly inputs: readonly unknown[]; readonly all: PoolUsage['blocked'] } = {
    inputs: [],
    all: [],
  };

  constructor(options: ExternalIpamOptions) {
    this.#options = options;
    this.#config = options.config;
  }

  /** The pools, without the ranges that an external IPAM marks as fully used. Returns the same array while nothing changes. */
  pools(): readonly PoolConfig[] {
    const loops = [...this.#syncLoops];
    if (loops.every(([, { fullRanges }]) => fullRanges.length === 0)) return this.#config.pools;
    if (loops.every(([name, { fullRanges }]) => this.#fullRangesByIpam.get(name) === fullRanges))
      return this.#cachedPools;
    this.#fullRangesByIpam = new Map(loops.map(([name, { fullRanges }]) => [name, fullRanges]));
    this.#cachedPools = this.#config.pools.map((pool) => {
      const fullRanges = this.#fullRangesByIpam.get(pool.rules?.externalIpam ?? '') ?? [];
      if (fullRanges.length === 0) return pool;
      const exclude = [...(pool.rules?.exclude ?? []), ...fullRanges].sort((left, right) =>
        compareIps(left.first, right.first),
      );
      return { ...pool, rules: { ...pool.rules, exclude } };
    });
    return this.#cachedPools;
  }

  /** Whether the IP's pool has an external IPAM that has not recorded the IP yet. */
  lacksRecord(ip: Ip): boolean {
    const ipamName = this.#config.externalIpams && this.#ipamNameOf(ip);
    return ipamName !== undefined && this.#syncLoops.get(ipamName)?.view?.isRecorded(ip) !== true;
  }

  refusalFor(ip: Ip, service: ServiceKey | undefined): string | undefined {
    return this.#syncLoops.get(this.#ipamNameOf(ip) ?? '')?.view?.refusalFor(ip, service);
  }

  isTaken(ip: Ip): boolean {
    return this.#syncLoops.get(this.#ipamNameOf(ip) ?? '')?.view?.isTaken(ip) === true;
  }

  recordedFor(service: ServiceKey): readonly Ip[] {
    const leased = this.#options.leases?.grantedIpsOf(service) ?? [];
    return [
      ...leased,
      ...[...this.#syncLoops.values()].flatMap(({ view }) => view?.recordedFor(service) ?? []),
    ];
  }

  /** Services that must change their VIPs, because their DHCP server granted different ones. */
  renumberings(): Renumberings | undefined {
    return this.#options.leases?.renumberings();
  }

  /** The pool IPs that an external IPAM has assigned to other machines. Cached until lbd next reads the IPAM: there may be thousands. */
  takenAddresses(): PoolUsage['blocked'] {
    const inputs = [this.#config.pools, ...[...this.#syncLoops.values()].map(({ view }) => view)];
    if (
      inputs.length !== this.#takenIpsCache.inputs.length ||
      inputs.some((each, index) => each !== this.#takenIpsCache.inputs[index])
    ) {
      const all = [...this.#syncLoops].flatMap(([name, { view }]) =>
        (view?.foreignAddresses ?? []).filter(({ ip }) => this.#ipamNameOf(ip) === name),
      );
      this.#takenIpsCache = { inputs, all };
    }
    return this.#takenIpsCache.all;
  }

  /** How long ago this host read the external IPAM; undefined if it never did. */
  readAgoMs(ipamName: string): number | undefined {
    const readAt = this.#syncLoops.get(ipamName)?.readAt;
    return readAt === undefined ? undefined : Math.round(bootTimeMs() - readAt);
  }

  reconfigure(config: Config): void {
    const isSame = JSON.stringify(config.externalIpams) === JSON.stringify(this.#config.externalIpams);
    this.#config = config;
    this.#fullRangesByIpam = new Map();
    if (!isSame) this.#closeSyncLoops();
  }

  apply(_plan: VipPlan): void {
    const { externalIpams: ipams = [] } = this.#config;
    const leaseUid = ipams.length === 0 ? undefined : this.#options.cluster.allocatorUid();
    if (leaseUid !== this.#leaseUid) this.#closeSyncLoops();
    this.#leaseUid = leaseUid;
    if (leaseUid === undefined) return;
    if (this.#syncLoops.size === 0)
      this.#syncLoops = new Map(ipams.map((ipamName) => [ipamName.name, this.#loopFor(ipamName, leaseUid)]));
    const isWaiting = this.#options.allocations().some(({ kind }) => kind === 'probing');
    for (const loop of this.#syncLoops.values()) if (isWaiting || loop.view === undefined) loop.schedule();
  }

  problems(): readonly Problem[] {
    return [...this.#syncLoops].flatMap(([name, loop]) => [
      ...problemIf('register', loop.error, { variant: 'failed', name }),
      ...loop
        .rejections()
        .slice(0, MAX_LISTED_REJECTIONS)
        .map((reason) => problem('register', { variant: 'rejected', name, reason })),
    ]);
  }

  /** Warning Events for Services that wait for a DHCP lease, or for an external IPAM that fails or rejects their record. */
  waitingEvents(): readonly EventNote[] {
    const hasProblems = this.problems().length > 0;
    // Return early in the usual case, because scanning thousands of allocations is slow.
    if (!hasProblems && (this.#options.leases?.problems().length ?? 0) === 0) return [];
    const services = this.#options.cluster.services();
    return this.#options.allocations().flatMap((allocation): readonly EventNote[] => {
      if (allocation.kind !== 'probing' || (allocation.lease === undefined && !hasProblems)) return [];
      const service = services.get(allocation.service);
      const note = this.#whyWaiting(allocation);
      if (service === undefined || note === undefined) return [];
      const { namespace, name, uid } = service;
      return [
        {
          service: { namespace, name, uid },
          type: 'Warning',
          reason: 'AllocationFailed',
          action: 'Allocate',
          note,
        },
      ];
    });
  }

  close(): void {
    this.#closeSyncLoops();
  }

  #closeSyncLoops(): void {
    for (const loop of this.#syncLoops.values()) loop.close();
    this.#syncLoops = new Map();
  }

  #whyWaiting({ service, unprobed, lease }: Extract<Allocation, { kind: 'probing' }>): string | undefined {
    const leaseReason = lease && this.#options.leases?.pendingReasonOf(lease.sharedWith ?? service);
    if (leaseReason !== undefined) return `The Service is waiting for a VIP from DHCP: ${leaseReason}`;
    const [why] = unprobed.flatMap((ip) => this.#whyUnrecorded(ip, service) ?? []);
    return why && `The Service is waiting for the external IPAM to record its VIP: ${why}`;
  }

  #whyUnrecorded(ip: Ip, service: ServiceKey): string | undefined {
    const ipamName = this.#ipamNameOf(ip);
    const loop = this.#syncLoops.get(ipamName ?? '');
    if (loop?.error !== undefined)
      return `requests to ${ipamName} are failing; "lbctl status" on the allocator shows why`;
    const refusal = loop?.refusalFor(service);
    return refusal && `${ipamName} refuses a record for it: ${refusal}`;
  }

  #ipamNameOf(ip: Ip): string | undefined {
    const position = locate(compilePools(this.#config.pools), ip);
    return isInPool(position) ? position.range.pool.rules?.externalIpam : undefined;
  }

  #loopFor(config: ExternalIpamConfig, leaseUid: string): IpamSync {
    const { cluster, allocations, availabilityOf, onChange, logger, retryFirstMs } = this.#options;
    const { name } = config;
    return new IpamSync({
      config,
      client: connectExternalIpam(config, ownerTagOf(config.owner, leaseUid)),
      pools: () => this.#config.pools.filter(({ rules }) => rules?.externalIpam === name),
      wantedRecords: () =>
        wantedRecords({
          ipamName: name,
          pools: this.#config.pools,
          allocations: allocations(),
          services: cluster.services(),
          // Treat no IP as free until lbd has read the IPAM once. The IPAM may have assigned the IP to another machine.
          isFree: (ip) =>
            this.#syncLoops.get(name)?.view !== undefined && availabilityOf(ip).kind === 'usable',
        }),
      serviceExists: (service) => cluster.services().has(service),
      keepMs: (ip) => {
        const position = locate(compilePools(this.#config.pools), ip);
        return isInPool(position) ? position.range.pool.rules?.keepReleasedMs : undefined;
      },
      quotaOf: (ip) => {
        const { range } = locate(compilePools(this.#config.pools), ip);
        const limit = range?.pool.rules?.maxPerNamespace;
        return limit === undefined ? undefined : { name: `${range?.pool.name} ${range?.family}`, limit };
      },
      mayWrite: () => cluster.allocatorUid() === leaseUid,
      hasUnconfirmedDeletions: () => cluster.hasUnconfirmedDeletedServices(),
      onChange,
      logger,
      now: bootTimeMs,
      ...(retryFirstMs === undefined ? {} : { retryFirstMs }),
    });
  }
}
