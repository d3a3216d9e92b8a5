import { StatusWrites, type WriteOutcome } from '../../../src/daemon/controllers/allocation/status-writes.ts';
import { type AllocationPlan, planAllocation } from '../../../src/daemon/plan/allocation-plan.ts';
import { allocate } from '../../../src/ipam/allocate.ts';
import { FormerAddresses } from '../../../src/ipam/former-addresses.ts';
import type { Allocation } from '../../../src/ipam/types.ts';
import type { EventNote, Service, ServiceKey } from '../../../src/kube/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { type Logger, SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { instant } from '../../../src/lib/time.ts';
import { pool, usable } from '../ipam/fixtures.ts';

const ANSWERS = 'another machine answers for it';

/** One write that the allocator requested. It is pending until `answer()`. */
export type PendingWrite = {
  readonly service: Service;
  readonly addresses: readonly Ip[];
  answer(outcome: WriteOutcome): Promise<void>;
};

/**
 * The allocator with the real allocation and plan, as the daemon runs them. `store` holds the objects that the watch
 * has shown. Each write waits until the test answers it.
 */
export class AllocatorBench {
  readonly store = new Map<ServiceKey, Service>();
  readonly writes: PendingWrite[] = [];
  readonly events: EventNote[] = [];
  readonly warnings: string[] = [];
  readonly allocator: StatusWrites;
  readonly former = new FormerAddresses();
  ofHosts: readonly string[] = [];
  pools = [pool('p', ['192.0.2.10-192.0.2.12'])];
  mayAllocate = true;
  hasCompat = false;
  allocations: readonly Allocation[] = [];
  latest: AllocationPlan = { desired: [], writes: [], refusals: [] };
  changes = 0;
  now = instant(0);
  /** The addresses of new Services that lbd asks for once more. */
  readonly given: Ip[] = [];
  /** Addresses whose probe is unfinished. */
  readonly confirming = new Set<Ip>();
  /** Addresses that another machine answers for. */
  readonly taken = new Set<Ip>();

  constructor() {
    const logger: Logger = {
      ...SILENT_LOGGER,
      warn: (_fields, event) => void this.warnings.push(event),
      problemsChanged: () => void this.warnings.push('problem'),
    };
    this.allocator = new StatusWrites({
      logger,
      now: () => this.now,
      onAllocated: (ips) => void this.given.push(...ips),
      isConfirming: (ip) => this.confirming.has(ip),
      event: (note) => void this.events.push(note),
      onChange: () => {
        this.changes += 1;
        this.plan();
      },
      writeStatus: ({ service, addresses }) =>
        new Promise((resolve) => {
          this.writes.push({
            service,
            addresses,
            answer: async (outcome) => {
              resolve(outcome);
              // The allocator handles the outcome a few microtasks after the promise resolves.
              for (let turn = 0; turn < 3; turn++) await Promise.resolve();
            },
          });
        }),
    });
  }

  put(...services: readonly Service[]): this {
    for (const service of services) this.store.set(service.key, service);
    return this;
  }

  plan(): this {
    const { former } = this;
    const { allocations } = allocate({
      pools: this.pools,
      services: this.mayAllocate ? this.allocator.withPendingWrites(this.store) : this.store.values(),
      loadBalancerClass: undefined,
      availabilityOf: (ip) => (this.taken.has(ip) ? { kind: 'blocked', reason: ANSWERS } : usable()),
      lateConflictOf: (service, ip) =>
        this.allocator.isNewVip(service, ip) && this.taken.has(ip) ? ANSWERS : undefined,
      former,
      hostOf: (ip) => (this.ofHosts.includes(ip) ? 'a host has it' : undefined),
      isForeign: ({ ingressManager }) => ingressManager !== undefined,
      probeAheadCount: 0,
    });
    this.allocations = allocations;
    const hasPendingWrite = (service: Service) => this.allocator.hasPendingWrite(service);
    this.latest = runAllSteps(
      planAllocation({
        services: this.store,
        allocations,
        hasPendingWrite,
        belongsTo: (service, ip) => former.isOwn(service, ip),
        hasCompat: this.hasCompat,
        mayAllocate: this.mayAllocate,
      }),
    );
    former.learn(allocations, this.store);
    this.allocator.startWrites(this.latest.writes, this.store, this.mayAllocate);
    return this;
  }

  /** The write with this index, from 0. */
  write(index: number): PendingWrite {
    const write = this.writes[index];
    if (write === undefined) throw new Error(`only ${this.writes.length} writes, not ${index + 1}`);
    return write;
  }

  /** The content of each write, in order: `a=192.0.2.10`. */
  said(): readonly string[] {
    return this.writes.map(({ service, addresses }) => `${service.name}=${addresses.join(',')}`);
  }

  held(): readonly Ip[] {
    return this.latest.desired.map(({ ip }) => ip);
  }
}

/** The object as the watch shows it once the API server has accepted `addresses`. */
export function written(service: Service, addresses: readonly string[]): Service {
  const ingress = addresses.map((ip) => ({ ip, hostname: undefined, ipMode: 'VIP' }));
  return { ...service, resourceVersion: `${Number(service.resourceVersion) + 1}`, ingress };
}
