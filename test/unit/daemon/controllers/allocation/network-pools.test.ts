import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PrefixPool } from '../../../../../src/daemon/controllers/allocation/prefix-pool.ts';
import { planAllocation } from '../../../../../src/daemon/plan/allocation-plan.ts';
import { planLeases, renumberingOf } from '../../../../../src/features/dhcp/leases.ts';
import { buildHostView, hasLbdTag } from '../../../../../src/iface/host/nic-selection.ts';
import { IFA_F_DEPRECATED } from '../../../../../src/iface/netlink/netlink-constants.ts';
import type { KernelAddress } from '../../../../../src/iface/types.ts';
import { ALLOCATED, HOST_PART, type Service, type ServiceKey } from '../../../../../src/kube/types.ts';
import { hostPartOf, networkOf } from '../../../../../src/lib/host-part.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { ETH0, kernelAddress, link } from '../../../../support/fake-host.ts';
import { fc, runs } from '../../../fast-check.ts';
import { applied, pool, run, service } from '../../../ipam/fixtures.ts';

/** Safety rule 6 and the quotas in pools that depend on the network, through random histories. */

const QUOTA = 2;
const NAMESPACES = ['a', 'b', 'c'];
const creation = fc.record({ namespace: fc.constantFrom(...NAMESPACES), createdAt: fc.nat(5) });

const ipsOf = ({ ingress }: Service) => ingress.map(({ ip }) => ip as Ip);
const byKey = (services: readonly Service[]) => new Map(services.map((each) => [each.key, each]));

const PREFIX_POOLS = [pool('p', ['::1:0/125'], true, { maxPerNamespace: QUOTA })];
const PREFIXES = ['2001:db8:1::', '2001:db8:2::', '2001:db8:3::', 'fd00::'];

/** The prefixes of one host, the oldest first. */
const prefixes = fc.uniqueArray(
  fc.record({ prefix: fc.constantFrom(...PREFIXES), isDeprecated: fc.boolean() }),
  {
    selector: ({ prefix }) => prefix,
  },
);
type Prefixes = readonly { readonly prefix: string; readonly isDeprecated: boolean }[];

class PrefixHost {
  #addresses: readonly KernelAddress[] = [];
  #others: Prefixes | undefined;
  readonly #pool = new PrefixPool({
    config: { pools: PREFIX_POOLS },
    view: () =>
      buildHostView(
        { links: [link(ETH0, 'eth0')], addresses: this.#addresses, routes: [] },
        { interfaces: [] },
        hasLbdTag,
      ),
    addresses: () => this.#addresses,
    otherPrefixes: () =>
      this.#others?.map(({ prefix }) => ({ host: 'h2', network: networkOf(prefix as Ip) })),
    onChange: () => {},
  });

  /** The Services after this host has planned as the allocator. `others` is undefined just after its start. */
  allocate(services: readonly Service[], own: Prefixes, others: Prefixes | undefined): Service[] {
    this.#others = others;
    this.#addresses = own.map(({ prefix, isDeprecated }, addedCs) => ({
      ...kernelAddress(ETH0, `${prefix}5` as Ip, 64, undefined, 1e9),
      flags: isDeprecated ? IFA_F_DEPRECATED : 0,
      addedCs,
    }));
    const pools = this.#pool.pools(PREFIX_POOLS);
    const { withCurrentPrefix } = this.#pool;
    const { allocations } = run(pools, services.map(withCurrentPrefix));
    const facts = {
      allocations,
      withCurrentPrefix,
      hasPendingWrite: () => false,
      belongsTo: () => false,
      mayAllocate: true,
    };
    const { writes } = runAllSteps(planAllocation({ ...facts, services: byKey(services) }));
    return services.map((before) => {
      const addresses = writes.find((write) => write.service === before)?.addresses;
      if (addresses === undefined) return before;
      const reason = this.#pool.areFromHostParts(before, addresses) ? HOST_PART : 'Allocated';
      const ingress = addresses.map((ip) => ({ ip, hostname: undefined, ipMode: 'VIP' }));
      return { ...before, ingress, conditions: { [ALLOCATED]: { status: 'True', reason, message: '' } } };
    });
  }
}

test('whatever prefixes hosts see and whichever allocates, Services keep their host parts, quotas hold, and all follow a common prefix', async () => {
  const step = fc.record({
    own: prefixes,
    others: fc.option(prefixes, { nil: undefined }),
    isFirstHost: fc.boolean(),
    created: fc.array(fc.tuple(creation, fc.option(fc.nat(2), { nil: undefined })), { maxLength: 2 }),
  });
  const property = fc.property(fc.array(step, { maxLength: 12 }), (steps) => {
    const hosts = [new PrefixHost(), new PrefixHost()] as const;
    let services: Service[] = [];
    for (const { own, others, isFirstHost, created } of steps) {
      for (const [change, named] of created) {
        const annotations = named === undefined ? {} : { 'lbd.io/addresses': `::1:${named}` };
        services.push(service(`s${services.length}`, { ...change, annotations, ipFamilies: ['IPv6'] }));
      }
      const before = services;
      services = hosts[isFirstHost ? 0 : 1].allocate(before, own, others);
      const existing = [...own, ...(others ?? [])].map(({ prefix }) => prefix);
      for (const [index, each] of services.entries()) {
        const [had, has] = [ipsOf(before[index] ?? each), ipsOf(each)];
        if (had.length > 0) assert.deepEqual(new Set(has.map(hostPartOf)), new Set(had.map(hostPartOf)));
        const lost = had.filter(
          (ip) => !has.includes(ip) && existing.some((prefix) => ip.startsWith(prefix)),
        );
        assert.deepEqual(lost, [], 'a host still has its prefix');
      }
      const served = services.filter(({ ingress }) => ingress.length > 0);
      assert.equal(
        new Set(served.flatMap(ipsOf).map(hostPartOf)).size,
        served.length,
        'each has its own host part',
      );
      for (const name of NAMESPACES)
        assert.ok(served.filter(({ namespace }) => namespace === name).length <= QUOTA);
    }
    const common = { prefix: '2001:db8:9::', isDeprecated: false };
    const stale = PREFIXES.map((prefix) => ({ prefix, isDeprecated: true }));
    for (const [first] of hosts[0].allocate(services, [common], [...stale, common]).map(ipsOf))
      assert.ok(first?.startsWith(common.prefix) !== false, `${first} is first`);
  });
  await fc.assert(property, { numRuns: runs(1_500) });
});

const MAX_LEASES = 4;
const DHCP_POOLS = [pool('home', ['192.0.2.0/24'], true, { maxLeases: MAX_LEASES, maxPerNamespace: QUOTA })];

test('whatever DHCP servers grant and whenever the allocator changes, Services keep their VIPs and the limits hold', async () => {
  const step = fc.record({
    created: fc.array(creation, { maxLength: 3 }),
    /** Which lease a server answers, and with which address. It may be that of another Service. */
    grants: fc.array(fc.tuple(fc.nat(MAX_LEASES - 1), fc.integer({ min: 1, max: 8 })), { maxLength: 3 }),
    isNewAllocator: fc.boolean(),
  });
  const property = fc.property(fc.array(step, { maxLength: 12 }), (steps) => {
    let services: Service[] = [];
    let leases: ReturnType<typeof planLeases>['leases'] = [];
    const granted = new Map<ServiceKey, Ip>();
    const recordedFor = (key: ServiceKey) => [granted.get(key)].filter((ip) => ip !== undefined);
    const externalIpam = { refusalFor: () => undefined, isTaken: () => false, recordedFor };
    for (const { created, grants, isNewAllocator } of steps) {
      for (const change of created) services.push(service(`s${services.length}`, change));
      if (isNewAllocator) granted.clear();
      for (const [index, host] of grants) {
        const lease = leases[index];
        if (lease !== undefined) granted.set(lease.service, `192.0.2.${host}` as Ip);
      }
      const renumberings = new Map(
        leases.flatMap((lease) => {
          const renumbering = renumberingOf(lease, granted.get(lease.service));
          return renumbering === undefined ? [] : [[lease.service, renumbering] as const];
        }),
      );
      const before = services;
      services = applied(before, run(DHCP_POOLS, before, { externalIpam, renumberings }));
      const { allocations } = run(DHCP_POOLS, services, {
        externalIpam,
        availabilityOf: () => ({ kind: 'unknown' }),
      });
      const plan = planLeases({
        pools: DHCP_POOLS,
        allocations,
        services: byKey(services),
        isAllocator: true,
      });
      leases = plan.leases;
      for (const key of granted.keys())
        if (!leases.some((lease) => lease.service === key)) granted.delete(key);

      for (const [index, each] of services.entries())
        assert.ok(
          new Set(ipsOf(before[index] ?? each)).isSubsetOf(new Set(ipsOf(each))),
          `${each.key} keeps its addresses`,
        );
      const all = services.flatMap(ipsOf);
      assert.equal(new Set(all).size, all.length, 'no address is given twice');
      assert.deepEqual(plan.overLimit, [], 'max_leases holds');
      for (const name of NAMESPACES) {
        assert.ok(services.filter(({ namespace }) => namespace === name).flatMap(ipsOf).length <= QUOTA);
        assert.ok(leases.filter((lease) => lease.service.startsWith(`${name}/`)).length <= QUOTA);
      }
    }
  });
  await fc.assert(property, { numRuns: runs(1_500) });
});
