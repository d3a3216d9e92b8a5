import assert from 'node:assert/strict';
import type { PoolConfig } from '../../../src/config/types.ts';
import { planAllocation } from '../../../src/daemon/plan/allocation-plan.ts';
import { ClusterAddresses } from '../../../src/daemon/state/protected-addresses/cluster-addresses.ts';
import { ProtectedAddresses } from '../../../src/daemon/state/protected-addresses/protected-addresses.ts';
import { conditionsOfWrite, type OriginOf, wantedConditions } from '../../../src/daemon/status/conditions.ts';
import { type AllocationInput, allocate } from '../../../src/ipam/allocate.ts';
import { FormerAddresses } from '../../../src/ipam/former-addresses.ts';
import type { RenameDeadlines } from '../../../src/ipam/key-renames.ts';
import type { Allocation } from '../../../src/ipam/types.ts';
import {
  ALLOCATED,
  type ConditionChanges,
  HOST_ADDRESS,
  type Service,
  type ServiceKey,
} from '../../../src/kube/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { instant } from '../../../src/lib/time.ts';
import { ip, pool, type ServiceChange, service, usable } from './fixtures.ts';

export const OWN = ip('203.0.113.7');
export const HOST_POOL = pool('host', [OWN], true, { isOfHost: true });

const SERVED = { loadBalancerClass: undefined, compat: ['kube-vip'] } as const;
const originOf: OriginOf = (_, ips) => (ips.every((each) => each === OWN) ? HOST_ADDRESS : undefined);

export const tcp = (...ports: readonly number[]) => ports.map((port) => ({ protocol: 'TCP', port }));
export const ingressOf = (ips: readonly string[]) =>
  ips.map((each) => ({ ip: each, hostname: undefined, ipMode: 'VIP' }));

/** An allocator with the real plan, conditions and memory, and the Services as an API server would store them. */
export class TenantCluster {
  readonly services = new Map<ServiceKey, Service>();
  allocations: readonly Allocation[] = [];
  /** Replaces parts of the input of `allocate()`. */
  input: Partial<AllocationInput> = {};
  /** Another release's function makes that release the allocator. */
  allocate = allocate;
  readonly #pools: readonly PoolConfig[];
  #former = new FormerAddresses();
  #clock = 0;
  #renameDeadlines: RenameDeadlines = new Map();

  constructor(pools: readonly PoolConfig[]) {
    this.#pools = pools;
  }

  /** Creates the Service, newer than all others, or changes it. */
  apply(key: string, change: ServiceChange): this {
    const [namespace = '', name = ''] = key.split('/');
    this.#clock += 1;
    const known = this.services.get(key as ServiceKey);
    const base = known ?? service(name, { namespace, createdAt: this.#clock, uid: `uid-${this.#clock}` });
    this.services.set(base.key, { ...base, ...change });
    return this;
  }

  delete(key: string): this {
    this.services.delete(key as ServiceKey);
    return this;
  }

  /** The addresses in the status, separated by commas. */
  has(key: string): string {
    return (
      this.services
        .get(key as ServiceKey)
        ?.ingress.map((each) => each.ip)
        .join() ?? ''
    );
  }

  message(key: string): string {
    return this.services.get(key as ServiceKey)?.conditions?.[ALLOCATED]?.message ?? '';
  }

  /** The same host starts again, with what it has saved. */
  restart(): this {
    this.#renameDeadlines = new Map();
    this.#former = new FormerAddresses(
      [...this.#former.all()].map(({ sharingRecord: _, ...saved }) => saved),
      [...this.#former.replaced()],
    );
    return this;
  }

  /** A host that has never seen the Services becomes the allocator. */
  newAllocator(): this {
    this.#renameDeadlines = new Map();
    this.#former = new FormerAddresses();
    return this;
  }

  /** Lets time pass, and settles. */
  pass(ms: number, isWritable?: (service: Service) => boolean): this {
    this.#clock += ms;
    return this.settle(isWritable);
  }

  /** Plans until nothing changes any more. Writes fail for Services that are not `isWritable`. */
  settle(isWritable?: (service: Service) => boolean): this {
    for (let plans = 0; this.plan(isWritable); plans++) assert(plans < 10, 'the statuses settle');
    return this;
  }

  /** One plan and its writes. Returns whether a status changed. */
  plan(isWritable: (service: Service) => boolean = () => true): boolean {
    const { services } = this;
    const now = instant(++this.#clock);
    const former = this.#former;
    const facts = { clusterIps: [], nodes: new Map(), endpointSlices: new Map(), pools: this.#pools };
    const needs = new ProtectedAddresses(
      new ClusterAddresses().of({ ...facts, services: [...services.values()], served: SERVED }),
    );
    const { allocations, renameDeadlines } = this.allocate({
      pools: this.#pools,
      services: [...services.values()],
      availabilityOf: usable,
      probeAheadCount: 0,
      ...SERVED,
      former,
      now,
      releaseOf: (address, exists) => former.releaseOf(address, now, exists),
      wantsOtherPool: (each) => former.wantsOtherPool(each),
      protectionOf: (...asked) => needs.of(...asked),
      hostVips: { isHostVip: (_, address) => address === OWN, availabilityOf: usable },
      renameClock: { now, deadlines: this.#renameDeadlines, mayExpire: true },
      ...this.input,
    });
    this.allocations = allocations;
    this.#renameDeadlines = renameDeadlines;
    former.learn(allocations, services, now);
    const { writes } = runAllSteps(
      planAllocation({
        services,
        allocations,
        hasPendingWrite: () => false,
        belongsTo: () => false,
        mayAllocate: true,
      }),
    );
    let hasChanged = false;
    for (const each of services.values().filter(isWritable)) {
      const write = writes.find((one) => one.service === each);
      const allocation = allocations.find((one) => one.service === each.key);
      const conditions = write
        ? conditionsOfWrite(write, originOf)
        : wantedConditions(each, allocation, () => ({ kind: 'served', location: 'here' }), originOf);
      const next = written(each, write?.addresses, conditions?.[ALLOCATED]);
      if (JSON.stringify(next) === JSON.stringify(each)) continue;
      services.set(each.key, next);
      hasChanged = true;
    }
    return hasChanged;
  }
}

function written(
  before: Service,
  addresses: readonly Ip[] | undefined,
  allocated: ConditionChanges[typeof ALLOCATED],
): Service {
  return {
    ...before,
    ...(addresses && { ingress: ingressOf(addresses) }),
    ...(allocated !== undefined && { conditions: allocated === null ? {} : { [ALLOCATED]: allocated } }),
  };
}
