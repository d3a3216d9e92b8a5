import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { PoolConfig, PoolRules } from '../../../src/config/types.ts';
import { describeRestriction } from '../../../src/ipam/pool-access.ts';
import type { NamespaceLabels } from '../../../src/kube/types.ts';
import { brief, pool, run, type ServiceChange, service } from './fixtures.ts';

const NAMESPACES: NamespaceLabels = new Map([
  ['default', {}],
  ['shop', { tenant: 'shop' }],
  ['shop-test', { tenant: 'shop', stage: 'test' }],
  ['crm', { tenant: 'crm' }],
]);

const ADDRESSES: Readonly<Record<string, string>> = {
  all: '192.0.2.0/28',
  shop: '198.51.100.0/28',
  crm: '203.0.113.0/28',
};

function poolFor(name: string, rules: PoolRules = {}, autoAssign = true): PoolConfig {
  return pool(name, [ADDRESSES[name] ?? ''], autoAssign, rules);
}

/** What a Service gets: its allocation in one line, or the reason of the refusal. */
function given(
  pools: readonly PoolConfig[],
  change: ServiceChange,
  namespaces: NamespaceLabels | undefined = NAMESPACES,
): string {
  const [allocation] = run(pools, [service('new', change)], { namespaces }).allocations;
  assert.ok(allocation !== undefined);
  if (allocation.kind === 'refused') return allocation.reason;
  return 'unmet' in allocation && allocation.unmet !== undefined
    ? allocation.unmet.reason
    : brief(allocation);
}

describe('allocate() in restricted pools', () => {
  type Case = readonly [
    rules: PoolRules,
    fitting: readonly ServiceChange[],
    others: readonly ServiceChange[],
  ];
  const inside = (namespace: string) => ({ namespace });
  const labelled = (labels: Readonly<Record<string, string>>) => ({ labels });
  const cases: readonly Case[] = [
    [{ namespaces: ['shop', 'shop-*'] }, [inside('shop'), inside('shop-test')], [inside('crm'), {}]],
    [{ namespaceSelector: ['tenant=shop'] }, [inside('shop'), inside('shop-test')], [inside('crm'), {}]],
    [{ namespaceSelector: ['stage', 'tenant=crm'] }, [inside('shop-test'), inside('crm')], [inside('shop')]],
    [{ serviceSelector: ['app=web', 'public'] }, [labelled({ app: 'web' }), labelled({ public: '' })], [{}]],
    [
      { namespaces: ['crm'], namespaceSelector: ['stage'], serviceSelector: ['app=web'] },
      ['crm', 'shop-test'].map((namespace) => ({ namespace, labels: { app: 'web' } })),
      [inside('crm'), { namespace: 'shop', labels: { app: 'web' } }],
    ],
  ];
  for (const [rules, fitting, others] of cases) {
    it(`allocate() gives addresses to the right Services with ${JSON.stringify(rules)}`, () => {
      const pools = [poolFor('shop', rules)];
      for (const change of fitting) assert.equal(given(pools, change), 'assign 198.51.100.0');
      for (const change of others) assert.match(given(pools, change), /^pool "shop" is only for /);
    });
  }

  const forShop = poolFor('shop', {
    namespaces: ['shop', 'shop-*'],
    namespaceSelector: ['tenant=shop', 'guest'],
  });
  const ONLY =
    'pool "shop" is only for namespaces shop, shop-* and those with the labels "tenant=shop" or "guest"';

  it('allocate() reports the restriction, however the Service requests the pool', () => {
    const pools = [forShop, poolFor('all')];
    const crm = { namespace: 'crm' };
    const asks = (annotations: Readonly<Record<string, string>>) => given(pools, { ...crm, annotations });
    assert.equal(asks({}), 'assign 192.0.2.0');
    assert.equal(asks({ 'lbd.io/pool': 'shop' }), ONLY);
    assert.equal(
      asks({ 'lbd.io/addresses': '198.51.100.3' }),
      `lbd.io/addresses requests 198.51.100.3, but ${ONLY}`,
    );
    const web = poolFor('crm', { serviceSelector: ['app=web', 'public'] });
    assert.equal(
      given([forShop, web], crm),
      `${ONLY}; pool "crm" is only for Services with the labels "app=web" or "public"`,
    );
  });

  it('allocate() does not let a Service share a VIP of a pool that excludes it', () => {
    const shares = (namespace: string, port: number, status: readonly string[] = []) =>
      service(namespace, {
        namespace,
        status,
        annotations: { 'lbd.io/sharing-key': 'k' },
        ports: [{ protocol: 'TCP', port }],
      });
    const services = [shares('shop', 1, ['198.51.100.3']), shares('shop-test', 2), shares('crm', 3)];
    const { allocations } = run([poolFor('all'), forShop], services, { namespaces: NAMESPACES });
    assert.deepEqual(allocations.map(brief), [
      'settled 198.51.100.3',
      'assign 192.0.2.0',
      'assign 198.51.100.3',
    ]);
  });

  it('allocate() tries restricted pools before unrestricted ones, each in configuration order', () => {
    const crm = poolFor('crm', { serviceSelector: ['app=web'] });
    const pools = [poolFor('all'), forShop, crm];
    assert.equal(given(pools, { namespace: 'shop', labels: { app: 'web' } }), 'assign 198.51.100.0');
    assert.equal(
      given(pools.toReversed(), { namespace: 'shop', labels: { app: 'web' } }),
      'assign 203.0.113.0',
    );
    assert.equal(given(pools, { namespace: 'crm' }), 'assign 192.0.2.0');
    const full = pool('shop', ['198.51.100.0'], true, { namespaces: ['shop'], avoidBuggyIps: true });
    assert.equal(given([full, poolFor('all')], { namespace: 'shop' }), 'assign 192.0.2.0');
    const asked = { ...forShop, autoAssign: false };
    assert.equal(given([asked, poolFor('all')], { namespace: 'shop' }), 'assign 192.0.2.0');
  });
});

describe('allocate() in a pool with confine', () => {
  const shop = poolFor('shop', { namespaces: ['shop'], confine: true }, false);
  const both = poolFor('crm', { namespaceSelector: ['tenant'] });
  const CONFINED =
    'pool "all" is for all namespaces, but "shop" can use only its own pools, because pool "shop" has confine = true';

  it("allocate() limits the pool's namespaces to their own pools", () => {
    const pools = [poolFor('all'), shop];
    assert.equal(given(pools, { namespace: 'shop' }), CONFINED);
    assert.equal(
      given(pools, { namespace: 'shop', loadBalancerIp: '192.0.2.3' }),
      `spec.loadBalancerIP requests 192.0.2.3, but ${CONFINED}`,
    );
    assert.equal(
      given(pools, { namespace: 'shop', annotations: { 'lbd.io/pool': 'shop' } }),
      'assign 198.51.100.0',
    );
    assert.equal(given([...pools, both], { namespace: 'shop' }), 'assign 203.0.113.0');
    assert.equal(given(pools, { namespace: 'crm' }), 'assign 192.0.2.0');
  });

  it('allocate() lets a confined Service keep another address, and get a reserved one', () => {
    const reserve = { 'shop/new': ['192.0.2.9' as never] };
    const pools = [poolFor('all', { reserve }), shop];
    assert.equal(given(pools, { namespace: 'shop', status: ['192.0.2.3'] }), 'settled 192.0.2.3');
    assert.equal(given(pools, { namespace: 'shop' }), 'assign 192.0.2.9');
    assert.equal(given(pools, { namespace: 'shop', loadBalancerIp: '192.0.2.9' }), 'assign 192.0.2.9');
  });
});

describe('allocate() before the labels of namespaces are known', () => {
  const shop = poolFor('shop', { namespaces: ['shop'], namespaceSelector: ['tenant=shop'] });
  const pools = [shop, poolFor('all')];
  const WAITS = 'pool "shop" may be for namespace "crm", but the labels of that namespace are not known yet';

  it('allocate() makes a Service wait while it is unknown whether a namespace_selector matches', () => {
    const unknown = new Map([['shop', {}]]);
    for (const namespaces of [undefined, unknown]) {
      const get = (change: ServiceChange, from = pools) =>
        run(from, [service('new', change)], { namespaces }).allocations.map((each) =>
          each.kind === 'refused' ? each.reason : brief(each),
        );
      assert.deepEqual(get({ namespace: 'crm' }), [WAITS]);
      assert.deepEqual(get({ namespace: 'shop' }), ['assign 198.51.100.0']);
      assert.deepEqual(get({ namespace: 'crm', annotations: { 'lbd.io/pool': 'all' } }), [
        'assign 192.0.2.0',
      ]);
      assert.deepEqual(get({ namespace: 'crm', status: ['198.51.100.3'] }), ['settled 198.51.100.3']);
      const asked = { ...shop, autoAssign: false };
      assert.deepEqual(get({ namespace: 'crm' }, [asked, poolFor('all')]), ['assign 192.0.2.0']);
      const confining = poolFor('shop', { namespaceSelector: ['tenant=shop'], confine: true }, false);
      assert.deepEqual(get({ namespace: 'crm' }, [confining, poolFor('all')]), [WAITS]);
    }
  });

  it('allocate() decides anew when the labels of the namespace become known or change', () => {
    const services = [service('new', { namespace: 'crm' })];
    const get = (namespaces: NamespaceLabels | undefined) =>
      run(pools, services, { namespaces }).allocations.map(brief);
    assert.deepEqual(get(undefined), ['refused namespace-unknown']);
    assert.deepEqual(get(NAMESPACES), ['assign 192.0.2.0']);
    assert.deepEqual(get(new Map([['crm', { tenant: 'shop' }]])), ['assign 198.51.100.0']);
    assert.deepEqual(get(undefined), ['refused namespace-unknown']);
  });
});

it('describeAudience() uses the singular for one namespace', () => {
  const told = [['shop'], ['shop-*'], ['shop', 'crm']].map((namespaces) =>
    describeRestriction({ namespaces }),
  );
  assert.deepEqual(told, ['namespace shop', 'namespaces shop-*', 'namespaces shop, crm']);
});
