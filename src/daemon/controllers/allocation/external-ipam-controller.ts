import type { Config, ExternalIpamConfig, PoolConfig } from '../../../config/types.ts';
import { ownerTagOf } from '../../../ipam/external/mark.ts';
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
import type { VipPlan } from '../../plan/vip-plan.ts';
import type { Controller } from '../part.ts';
import { RegisterLoop } from './external-ipam-sync.ts';

/** What the allocation needs to know about DHCP leases. */
export type Leases = {
  /** The IPs that a DHCP server granted to the Service. */
  grantedIpsOf(service: ServiceKey): readonly Ip[];
  renumberings(): Renumberings;
  /** Why the Service has no lease yet. */
  pendingReasonOf(service: ServiceKey): string | undefined;
  codedProblems(): readonly unknown[];
};

export type RegisterServiceOptions = {
  readonly config: Config;
  readonly cluster: Pick<KubeCluster, 'services' | 'hasUnconfirmedDeletions' | 'allocatorUid'>;
  readonly allocations: () => readonly Allocation[];
  /** The availability of an IP as far as this host can tell without an external IPAM. */
  readonly verdict: (ip: Ip) => AddressAvailability;
  /** The DHCP client, which acts as the IPAM for pools with `ipam = "dhcp"`. */
  readonly leases?: Leases;
  readonly onChange: () => void;
  readonly logger: Logger;
  /** Overrides the first retry delay, for tests. */
  readonly retryFirstMs?: number;
};

const REFUSALS_LISTED = 5;

/** Connects pools to their external IPAMs, such as NetBox. Only the allocator reads and writes them. */
export class ExternalIpamController implements Controller, ExternalIpamLookup {
  readonly problemCode = 'register';
  readonly #options: RegisterServiceOptions;
  #config: Pick<Config, 'pools' | 'registers'>;
  #loops: ReadonlyMap<string, RegisterLoop> = new Map();
  /** The UID of the allocator's Lease for which the sync loops were created. */
  #leaseUid: string | undefined;
  /** The cached result of `pools()`. */
  #pools: readonly PoolConfig[] = [];
  #populated: ReadonlyMap<string, readonly IpRange[]> = new Map();
  /** The cached result of `takenAddresses()`, with its inputs. */
  #taken: { readonly of: readonly unknown[]; readonly all: PoolUsage['blocked'] } = { of: [], all: [] };

  constructor(options: RegisterServiceOptions) {
    this.#options = options;
    this.#config = options.config;
  }

  /** The pools without the ranges that an external IPAM marks as fully used. Returns the same array while that is unchanged. */
  pools(): readonly PoolConfig[] {
    const loops = [...this.#loops];
    if (loops.every(([, { populated }]) => populated.length === 0)) return this.#config.pools;
    if (loops.every(([name, { populated }]) => this.#populated.get(name) === populated)) return this.#pools;
    this.#populated = new Map(loops.map(([name, { populated }]) => [name, populated]));
    this.#pools = this.#config.pools.map((pool) => {
      const taken = this.#populated.get(pool.rules?.register ?? '') ?? [];
      if (taken.length === 0) return pool;
      const exclude = [...(pool.rules?.exclude ?? []), ...taken].sort((left, right) =>
        compareIps(left.first, right.first),
      );
      return { ...pool, rules: { ...pool.rules, exclude } };
    });
    return this.#pools;
  }

  /** The availability of an IP. In a pool with an external IPAM, it is `unknown` until the IPAM has recorded it. */
  verdict(ip: Ip): AddressAvailability {
    const known = this.#options.verdict(ip);
    if (known.kind !== 'usable' || this.#config.registers === undefined) return known;
    const register = this.#registerOf(ip);
    if (register === undefined || this.#loops.get(register)?.view?.isRecorded(ip)) return known;
    return { kind: 'unknown' };
  }

  refusalFor(ip: Ip, service: ServiceKey | undefined): string | undefined {
    return this.#loops.get(this.#registerOf(ip) ?? '')?.view?.refusalFor(ip, service);
  }

  isTaken(ip: Ip): boolean {
    return this.#loops.get(this.#registerOf(ip) ?? '')?.view?.isTaken(ip) === true;
  }

  recordedFor(service: ServiceKey): readonly Ip[] {
    const leased = this.#options.leases?.grantedIpsOf(service) ?? [];
    return [...leased, ...[...this.#loops.values()].flatMap(({ view }) => view?.recordedFor(service) ?? [])];
  }

  /** Services that must change their VIPs, because their DHCP server granted different ones. */
  renumberings(): Renumberings | undefined {
    return this.#options.leases?.renumberings();
  }

  /** The IPs that each pool's external IPAM has assigned to others. Cached until the next read, as there may be thousands. */
  taken(): PoolUsage['blocked'] {
    const of = [this.#config.pools, ...[...this.#loops.values()].map(({ view }) => view)];
    if (of.length !== this.#taken.of.length || of.some((each, index) => each !== this.#taken.of[index])) {
      const all = [...this.#loops].flatMap(([name, { view }]) =>
        (view?.foreignAddresses ?? []).filter(({ ip }) => this.#registerOf(ip) === name),
      );
      this.#taken = { of, all };
    }
    return this.#taken.all;
  }

  /** How long ago this host read the external IPAM; undefined if it never did. */
  readAgoMs(register: string): number | undefined {
    const readAt = this.#loops.get(register)?.readAt;
    return readAt === undefined ? undefined : Math.round(bootTimeMs() - readAt);
  }

  reconfigure(config: Config): void {
    const isSame = JSON.stringify(config.registers) === JSON.stringify(this.#config.registers);
    this.#config = config;
    this.#populated = new Map();
    if (!isSame) this.#end();
  }

  plan(_plan: VipPlan): void {
    const { registers = [] } = this.#config;
    const leaseUid = registers.length === 0 ? undefined : this.#options.cluster.allocatorUid();
    if (leaseUid !== this.#leaseUid) this.#end();
    this.#leaseUid = leaseUid;
    if (leaseUid === undefined) return;
    if (this.#loops.size === 0)
      this.#loops = new Map(registers.map((register) => [register.name, this.#loopFor(register, leaseUid)]));
    const isWaiting = this.#options.allocations().some(({ kind }) => kind === 'probing');
    for (const loop of this.#loops.values()) if (isWaiting || loop.view === undefined) loop.schedule();
  }

  problems(): readonly string[] {
    return [...this.#loops].flatMap(([name, loop]) => [
      ...(loop.error === undefined
        ? []
        : [`New Services get no VIP from the pools with ipam = "${name}": ${loop.error}`]),
      ...loop
        .refused()
        .slice(0, REFUSALS_LISTED)
        .map((refusal) => `${name} ${refusal}`),
    ]);
  }

  /** Warning Events for Services that wait for a DHCP lease, or for an external IPAM that fails or rejects their record. */
  waiting(): readonly EventNote[] {
    const hasProblems = this.problems().length > 0;
    // Return early in the usual case, because scanning thousands of allocations is slow.
    if (!hasProblems && (this.#options.leases?.codedProblems().length ?? 0) === 0) return [];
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
    this.#end();
  }

  #end(): void {
    for (const loop of this.#loops.values()) loop.close();
    this.#loops = new Map();
  }

  #whyWaiting({ service, unprobed, lease }: Extract<Allocation, { kind: 'probing' }>): string | undefined {
    const unleased = lease && this.#options.leases?.pendingReasonOf(lease.sharedWith ?? service);
    if (unleased !== undefined) return `The Service is waiting for a VIP from DHCP: ${unleased}`;
    const [why] = unprobed.flatMap((ip) => this.#obstacle(ip, service) ?? []);
    return why && `The Service is waiting for the external IPAM to record its VIP: ${why}`;
  }

  /** Why the IP's external IPAM has not yet recorded it for the Service. */
  #obstacle(ip: Ip, service: ServiceKey): string | undefined {
    const register = this.#registerOf(ip);
    const loop = this.#loops.get(register ?? '');
    if (loop?.error !== undefined)
      return `requests to ${register} are failing; "lbctl status" on the allocator shows why`;
    const refusal = loop?.refusalFor(service);
    return refusal && `${register} refuses a record for it: ${refusal}`;
  }

  #registerOf(ip: Ip): string | undefined {
    const place = locate(compilePools(this.#config.pools), ip);
    return isInPool(place) ? place.range.pool.rules?.register : undefined;
  }

  #loopFor(config: ExternalIpamConfig, leaseUid: string): RegisterLoop {
    const { cluster, allocations, verdict, onChange, logger, retryFirstMs } = this.#options;
    const { name } = config;
    return new RegisterLoop({
      config,
      client: connectExternalIpam(config, ownerTagOf(config.owner, leaseUid)),
      pools: () => this.#config.pools.filter(({ rules }) => rules?.register === name),
      wanted: () =>
        wantedRecords({
          ipamName: name,
          pools: this.#config.pools,
          allocations: allocations(),
          services: cluster.services(),
          // An IP that was chosen before the first read of the IPAM may belong to another machine.
          isFree: (ip) => this.#loops.get(name)?.view !== undefined && verdict(ip).kind === 'usable',
        }),
      exists: (service) => cluster.services().has(service),
      keepMs: (ip) => {
        const place = locate(compilePools(this.#config.pools), ip);
        return isInPool(place) ? place.range.pool.rules?.keepReleasedMs : undefined;
      },
      quotaOf: (ip) => {
        const { range } = locate(compilePools(this.#config.pools), ip);
        const limit = range?.pool.rules?.maxPerNamespace;
        return limit === undefined ? undefined : { name: `${range?.pool.name} ${range?.family}`, limit };
      },
      mayWrite: () => cluster.allocatorUid() === leaseUid,
      isDoubted: () => cluster.hasUnconfirmedDeletions(),
      onChange,
      logger,
      now: bootTimeMs,
      ...(retryFirstMs === undefined ? {} : { retryFirstMs }),
    });
  }
}
