import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { planAllocation } from '../../../src/daemon/plan/allocation-plan.ts';
import { NO_CLUSTER } from '../../../src/kube/cluster-identity.ts';
import type { Service } from '../../../src/kube/types.ts';
import { parseCache } from '../../../src/kube/watch/service-cache.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { NO_RELEASED } from '../../support/released.ts';
import { fc } from '../fast-check.ts';
import { applied, pool, range, run, service, usable } from '../ipam/fixtures.ts';
import { pools } from '../ipam/pool-model.ts';
import { loadReleased } from './releases.ts';

const CLUSTER = { ...NO_CLUSTER, server: 'https://api' };

async function releasedCache(services: readonly Service[]): Promise<string> {
  const path = 'src/kube/watch/service-cache.ts';
  const { cacheText } = await loadReleased<typeof import('../../../src/kube/watch/service-cache.ts')>(path);
  return runAllSteps(cacheText(services, CLUSTER)).text;
}

/** Hosts of the released version and of this one share a cluster during an upgrade, and a host starts with the files of the other. */
describe('rules of pools and the released version', { skip: NO_RELEASED }, () => {
  test('a Service cache of the released version costs no Service its VIP, whatever the pools', async () => {
    const wishes: readonly Readonly<Record<string, string>>[] = [
      {},
      { 'lbd.io/pool': 'a' },
      { 'lbd.io/addresses': '192.0.2.2' },
      { 'lbd.io/sharing-key': 'k' },
      { 'lbd.io/sharing-key': 'k' },
    ];
    // The last two share their addresses.
    const status = (index: number) => [
      `192.0.2.${Math.min(index, 3)}`,
      `2001:db8::${Math.min(index, 3) + 1}`,
    ];
    const services = wishes.map((annotations, index) =>
      service(`s${index}`, {
        annotations,
        status: status(index),
        ports: [{ protocol: 'TCP', port: index + 1 }],
        ipFamilies: ['IPv4', 'IPv6'],
        ipFamilyPolicy: 'PreferDualStack',
        createdAt: index,
      }),
    );
    const cached = parseCache(await releasedCache(services), CLUSTER);
    assert.ok(cached.ok);
    const read = new Map(
      cached.value.services.flatMap(({ value }) =>
        value === undefined ? [] : [[value.key, value] as const],
      ),
    );
    await fc.assert(
      fc.property(pools, (config) => {
        const { allocations } = run(config, read.values());
        const plan = runAllSteps(
          planAllocation({
            services: read,
            allocations,
            hasPendingWrite: () => false,
            belongsTo: () => false,
            mayAllocate: false,
          }),
        );
        const held = plan.desired.flatMap(({ ip, services: users }) => users.map((key) => `${key} ${ip}`));
        const expected = services.flatMap(({ key }, index) => status(index).map((ip) => `${key} ${ip}`));
        assert.deepEqual(held.sort(), expected.sort());
      }),
    );
  });

  test('the released version revokes none of the VIPs that pool rules allocate', async () => {
    const { allocate } =
      await loadReleased<typeof import('../../../src/ipam/allocate.ts')>('src/ipam/allocate.ts');
    const rules = {
      exclude: [range('192.0.2.0/30')],
      reserve: { 'default/reserved': ['192.0.2.1' as never] },
    };
    const config = [
      pool('a', ['192.0.2.0/28', '198.51.100.0/28'], true, { ...rules, multi: true }),
      pool('b', ['203.0.113.0/28']),
    ];
    const annotated = (name: string, annotations: Readonly<Record<string, string>> = {}) =>
      service(name, { annotations });
    const services: readonly Service[] = [
      annotated('multi'),
      annotated('reserved'),
      annotated('asks', { 'lbd.io/multi': 'false' }),
      annotated('pools', { 'lbd.io/pool': 'b,a' }),
      annotated('addresses', { 'lbd.io/addresses': '203.0.113.7,203.0.113.9' }),
    ];
    const given = applied(services, run(config, services));
    assert.ok(given.every(({ ingress }) => ingress.length > 0));
    const { allocations } = allocate({
      pools: config,
      services: given,
      loadBalancerClass: undefined,
      availabilityOf: usable,
      probeAheadCount: 0,
    });
    const byKey = new Map(allocations.map((each) => [each.service, each]));
    for (const { key, ingress } of given) {
      const kept = byKey.get(key);
      assert.ok(kept?.kind === 'settled', key);
      assert.deepEqual(
        kept.addresses,
        ingress.map(({ ip }) => ip),
        key,
      );
    }
  });
});
