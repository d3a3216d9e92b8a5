import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { PoolConfig, PoolRules } from '../../../src/config/types.ts';
import { FormerAddresses } from '../../../src/ipam/former-addresses.ts';
import { RECENT_RELEASE_MS } from '../../../src/ipam/released-addresses.ts';
import { MAX_REPLACED_VIPS, ReplacedVips } from '../../../src/ipam/replaced-vips.ts';
import type { ServiceKey } from '../../../src/kube/types.ts';
import { instant } from '../../../src/lib/time.ts';
import { fc } from '../fast-check.ts';
import { ip, pool, run, type ServiceChange, service, summary, usable } from './fixtures.ts';
import { HOST_POOL, TenantCluster, tcp } from './tenant-cluster.ts';

const DUAL = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'PreferDualStack' } as const;

/** A cluster in which each step settles before the next. */
class Cluster extends TenantCluster {
  /** Creates or changes the Service, and returns its VIPs. */
  create(key: string, change: ServiceChange = {}): string {
    return this.apply(key, change).settle().has(key);
  }

  remove(...keys: readonly string[]): this {
    for (const key of keys) this.delete(key).settle();
    return this;
  }
}

/** A cluster in which the Services have got their VIPs in this order. */
function clusterWith(pools: readonly PoolConfig[], ...keys: readonly string[]): Cluster {
  const cluster = new Cluster(pools);
  for (const key of keys) cluster.create(key);
  return cluster;
}

const lan = (last: number, rules?: PoolRules) => pool('lan', [`192.0.2.1-192.0.2.${last}`], true, rules);

describe('a released address', () => {
  it('stays free for its Service while the pool has unused ones, also through a restart', () => {
    const cluster = clusterWith([lan(9)], 'shop/web')
      .remove('shop/web')
      .restart();
    assert.deepEqual([cluster.create('games/lobby'), cluster.create('shop/api')], ['192.0.2.2', '192.0.2.3']);
    assert.equal(cluster.create('shop/web'), '192.0.2.1');
  });

  it('goes last even if the deletion and the new Service arrive together', () => {
    const cluster = clusterWith([lan(9)], 'shop/web');
    assert.equal(cluster.delete('shop/web').create('games/lobby'), '192.0.2.2');
  });

  it('is allocated once no other is free, the one released longest ago first', () => {
    const cluster = clusterWith([lan(4)], 'a/s', 'b/s', 'c/s')
      .remove('b/s', 'c/s', 'a/s')
      .restart();
    const vips = ['1', '2', '3', '4', '5'].map((name) => cluster.create(`games/${name}`));
    assert.deepEqual(vips, ['192.0.2.4', '192.0.2.2', '192.0.2.3', '192.0.2.1', '']);
  });

  it('is skipped if another machine uses it, and allocated if all unused ones are blocked', () => {
    const cluster = clusterWith([lan(3)], 'a/s', 'b/s').remove('a/s', 'b/s');
    cluster.input = {
      availabilityOf: (address) => (address === '192.0.2.2' ? usable() : { kind: 'blocked', reason: 'busy' }),
    };
    assert.equal(cluster.create('games/lobby'), '192.0.2.2');
  });

  it('goes to its returning Service before an older Service chooses', () => {
    const cluster = clusterWith([lan(2)], 'shop/web', 'crm/web').remove('shop/web', 'crm/web');
    cluster.apply('games/lobby', {});
    assert.deepEqual([cluster.create('shop/web'), cluster.has('games/lobby')], ['192.0.2.1', '192.0.2.2']);
  });

  it('goes last in both families', () => {
    const cluster = new Cluster([pool('dual', ['192.0.2.1-192.0.2.9', '2001:db8::1-2001:db8::9'])]);
    cluster.create('shop/web', DUAL);
    assert.equal(cluster.remove('shop/web').create('games/lobby', DUAL), '192.0.2.2,2001:db8::2');
    assert.equal(cluster.create('shop/web', DUAL), '192.0.2.1,2001:db8::1');
  });

  it('counts from when the last Service that shared it left', () => {
    const cluster = new Cluster([lan(2)]);
    const sharing = (port: number) => ({ annotations: { 'lbd.io/sharing-key': 'k' }, ports: tcp(port) });
    cluster.create('shop/web', sharing(80));
    cluster.create('shop/tls', sharing(443));
    cluster.create('crm/web');
    assert.equal(cluster.remove('shop/web', 'crm/web', 'shop/tls').create('games/lobby'), '192.0.2.2');
    assert.equal(cluster.create('shop/web', sharing(80)), '192.0.2.1');
  });

  it('goes last if its Service has exchanged it for another, also through a restart', () => {
    const cluster = clusterWith([lan(3)], 'shop/web');
    cluster.create('shop/web', { annotations: { 'lbd.io/addresses': '192.0.2.3' } });
    cluster.restart();
    assert.deepEqual([cluster.create('games/a'), cluster.create('games/b')], ['192.0.2.2', '192.0.2.1']);
  });

  it('returns to a Service that adds its IP family again', () => {
    const cluster = new Cluster([pool('dual', ['192.0.2.1-192.0.2.9', '2001:db8::1-2001:db8::9'])]);
    cluster.create('shop/web', DUAL);
    assert.equal(
      cluster.create('shop/web', { ipFamilies: ['IPv4'], ipFamilyPolicy: 'SingleStack' }),
      '192.0.2.1',
    );
    assert.equal(cluster.restart().create('shop/web', DUAL), '192.0.2.1,2001:db8::1');
  });

  it('does not return to its Service when an operator replaces the next one too', () => {
    const cluster = clusterWith([lan(9)], 'shop/web');
    for (const old of ['192.0.2.1', '192.0.2.2']) {
      const renumbering = { old: new Set([ip(old)]), keepsOld: false };
      cluster.input = { renumberings: new Map([['shop/web' as ServiceKey, renumbering]]) };
      cluster.settle();
    }
    assert.equal(cluster.has('shop/web'), '192.0.2.3');
  });

  it('can still be requested', () => {
    const cluster = clusterWith([lan(9)], 'shop/web').remove('shop/web');
    assert.equal(cluster.create('games/lobby', { loadBalancerIp: '192.0.2.1' }), '192.0.2.1');
  });

  it('is withheld while keep_released holds it, and goes last afterwards', () => {
    const cluster = clusterWith([lan(3, { keepReleasedMs: 1_000 })], 'a/s')
      .remove('a/s')
      .pass(2_000);
    assert.equal(cluster.create('b/s'), '192.0.2.2');
    const vips = ['1', '2', '3'].map((name) => cluster.remove('b/s').create(`games/${name}`));
    assert.deepEqual(vips, ['192.0.2.3', '192.0.2.1', '']);
  });

  it('is probed ahead, and named in the explanation, in the order in which it is allocated', () => {
    const former = new FormerAddresses(
      [2, 1].map((last, index) => ({
        service: `shop/s${last}` as ServiceKey,
        uid: undefined,
        addresses: [ip(`192.0.2.${last}`)],
        releasedAt: instant(index),
      })),
    );
    for (const order of [undefined, 'balanced'] as const) {
      const pools = [pool('lan', ['192.0.2.1', '192.0.2.2', '192.0.2.3'], true, order && { order })];
      const { probeAhead } = run(pools, [], { former, probeAheadCount: 3 });
      assert.deepEqual(
        probeAhead.map((each) => each.ip),
        ['192.0.2.3', '192.0.2.2', '192.0.2.1'],
      );
      const { allocations } = run(pools, [service('a'), service('b')], { former });
      assert.deepEqual(
        allocations.map((each) => 'explain' in each && each.explain),
        ['192.0.2.3: lowest unused address of pool "lan"', '192.0.2.2: next released address of pool "lan"'],
      );
    }
  });
});

describe('a tenant that keeps creating and deleting Services', () => {
  const churn = (cluster: Cluster) =>
    Array.from({ length: 10 }, (_, index) => {
      const vip = cluster.create(`ci/run-${index}`);
      cluster.remove(`ci/run-${index}`);
      return vip;
    });

  it('reuses its own addresses, and not one that another tenant released recently', () => {
    const cluster = clusterWith([lan(3)], 'shop/web').remove('shop/web');
    assert.deepEqual(churn(cluster).slice(0, 4), ['192.0.2.2', '192.0.2.3', '192.0.2.2', '192.0.2.3']);
    assert.equal(cluster.create('shop/web'), '192.0.2.1');
  });

  it('gets the address of another tenant before its own once that release is old', () => {
    const cluster = clusterWith([lan(2)], 'shop/web')
      .remove('shop/web')
      .pass(RECENT_RELEASE_MS);
    assert.deepEqual(churn(cluster).slice(0, 2), ['192.0.2.2', '192.0.2.1']);
  });

  it('does not make lbd forget the VIP that another tenant replaced', () => {
    const replacedBy = (key: string, index: number) => ({
      ip: ip(`10.0.${index >> 8}.${index & 255}`),
      service: key as ServiceKey,
      releasedAt: instant(index),
    });
    const flood = Array.from({ length: MAX_REPLACED_VIPS }, (_, index) => replacedBy('ci/run', index + 1));
    const replaced = new ReplacedVips([replacedBy('shop/web', 0), ...flood]);
    assert.deepEqual([...replaced.all()], [replacedBy('shop/web', 0), ...flood.slice(1)]);
  });
});

describe('a pool with several entries', () => {
  const entries = ['192.0.2.1-192.0.2.2', '198.51.100.1-198.51.100.2'];

  it('with order = "balanced" avoids a recent release in its least used entry, but not an old one', () => {
    const next = (waitMs: number) =>
      clusterWith([pool('lan', entries, true, { order: 'balanced' })], 'a/s', 'b/s', 'c/s')
        .remove('c/s', 'a/s')
        .pass(waitMs)
        .create('games/lobby');
    assert.deepEqual([next(0), next(RECENT_RELEASE_MS)], ['198.51.100.2', '192.0.2.2']);
  });

  it('with multi allocates a released address of a full entry', () => {
    const pools = [pool('lan', ['192.0.2.1', '198.51.100.1-198.51.100.2'], true, { multi: true })];
    const cluster = clusterWith(pools, 'shop/web').remove('shop/web');
    assert.equal(cluster.create('games/lobby'), '192.0.2.1,198.51.100.2');
  });
});

describe('a pool whose only free address was released', () => {
  const more = (rules?: PoolRules) => pool('more', ['198.51.100.1-198.51.100.9'], true, rules);
  const dual = pool('lan', ['192.0.2.1', '2001:db8::1']);
  type Case = readonly [string, readonly PoolConfig[], string, ServiceChange?];
  // prettier-ignore
  const CASES: readonly Case[] = [
    ['passes a Service on to the next pool', [lan(1), more()], '198.51.100.1'],
    [
      'keeps one that lists its pools',
      [lan(1), more()],
      '192.0.2.1',
      { annotations: { 'lbd.io/pool': 'lan,more' } },
    ],
    ['keeps one for which it is meant', [lan(1, { namespaces: ['shop', 'games'] }), more()], '192.0.2.1'],
    ['keeps one that would lose a family', [dual, more()], '192.0.2.1,2001:db8::1', DUAL],
    ['keeps one that would wait for DHCP', [lan(1), more({ maxLeases: 5 })], '192.0.2.1'],
    [
      'keeps one that would wait for an external IPAM',
      [lan(1), more({ externalIpam: 'netbox' })],
      '192.0.2.1',
    ],
    ["keeps one that would get the host's IP", [lan(1), HOST_POOL], '192.0.2.1'],
  ];
  for (const [what, pools, expected, change] of CASES)
    it(what, () => {
      const cluster = clusterWith(pools, 'shop/web').remove('shop/web');
      assert.equal(cluster.create('games/lobby', change), expected);
    });

  it('keeps a Service once the release is old', () => {
    const cluster = clusterWith([lan(1), more()], 'shop/web')
      .remove('shop/web')
      .pass(RECENT_RELEASE_MS);
    assert.equal(cluster.create('games/lobby'), '192.0.2.1');
  });

  it('keeps a Service that returns to one of its two VIPs', () => {
    const pools = [
      pool('lan', ['192.0.2.1', '2001:db8::1']),
      pool('more', ['198.51.100.1', '2001:db8:1::1']),
    ];
    const cluster = clusterWith(pools, 'shop/web');
    cluster.create('crm/web', { ipFamilies: ['IPv6'] });
    assert.equal(cluster.remove('shop/web', 'crm/web').create('shop/web', DUAL), '192.0.2.1,2001:db8::1');
  });
});

it('allocate() gives each Service the address that a plain list of releases predicts', async () => {
  const ALL = ['192.0.2.1', '192.0.2.2', '198.51.100.1', '198.51.100.2', '198.51.100.3'];
  const layouts = [[pool('lan', ALL)], [pool('a', ALL.slice(0, 2)), pool('b', ALL.slice(2))]];
  const keys = fc.constantFrom(
    ...['a', 'b', 'c'].flatMap((tenant) => [1, 2, 3].map((n) => `${tenant}/${n}`)),
  );
  await fc.assert(
    fc.property(fc.constantFrom(...layouts), fc.array(keys, { size: 'medium' }), (pools, toggled) => {
      const cluster = new Cluster(pools);
      /** The last Service of each address, in the order of release. */
      const released = new Map<string, string>();
      for (const [index, key] of toggled.entries()) {
        if (index % 7 === 6) cluster.restart();
        if (cluster.has(key) !== '') {
          released.set(cluster.has(key), key);
          cluster.remove(key);
          continue;
        }
        const used = [...cluster.services.keys()].map((each) => cluster.has(each));
        const releasedBy = (prefix: string) => [...released].find(([, by]) => by.startsWith(prefix))?.[0];
        const unused = ALL.find((each) => !used.includes(each) && !released.has(each));
        const expected = releasedBy(key) ?? unused ?? releasedBy(key.slice(0, 2)) ?? releasedBy('') ?? '';
        assert.equal(cluster.create(key), expected);
        released.delete(expected);
        if (expected === '') cluster.remove(key);
      }
    }),
  );
});

it('allocate() looks up each released address once, however many Services choose', () => {
  const former = new FormerAddresses(
    Array.from({ length: 1_024 }, (_, index) => ({
      service: `shop/s${index}` as ServiceKey,
      uid: undefined,
      addresses: [ip(`10.0.${index >> 8}.${index & 255}`)],
      releasedAt: instant(-index),
    })),
  );
  let count = 0;
  const services = Array.from({ length: 500 }, (_, index) => service(`s${index}`, { createdAt: index }));
  const counted = <Result>(result: Result): Result => {
    count += 1;
    return result;
  };
  const result = run([pool('lan', ['10.0.0.0/22'])], services, {
    former: { of: () => undefined, lastUseOf: (address) => counted(former.lastUseOf(address)) },
    availabilityOf: () => counted(usable()),
  });
  assert.equal(summary(result)['s0'], 'assign 10.0.3.255');
  assert.equal(count, 1_024 + 500);
});
