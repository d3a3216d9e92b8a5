import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { PoolRules } from '../../../src/config/types.ts';
import { poolRefusalReason, type VipRelease } from '../../../src/ipam/former-addresses.ts';
import type { Service, ServiceKey } from '../../../src/kube/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import {
  allocationOf,
  brief,
  ip,
  pool,
  range,
  run,
  type ServiceChange,
  service,
  summary,
} from './fixtures.ts';

function ruled(addresses: readonly string[], rules: PoolRules, name = 'web') {
  return pool(name, addresses, true, rules);
}

function reasonOf(
  services: readonly Service[],
  pools: readonly ReturnType<typeof pool>[],
  name: string,
): string {
  const allocation = allocationOf(run(pools, services), name);
  if (allocation.kind === 'refused') return allocation.reason;
  return ('unmet' in allocation && allocation.unmet?.reason) || '';
}

describe('allocate() in a pool with exclude and avoid_buggy_ips', () => {
  const exclude = ['192.0.2.0-192.0.2.1', '192.0.2.1', '192.0.2.4/30', '192.0.2.250-192.0.3.9'].map(range);
  const web = ruled(['192.0.2.0/29', '192.0.2.9/32'], { exclude });

  it('allocate() gives the lowest address that is not excluded', () => {
    const services = ['a', 'b', 'c', 'd'].map((name, createdAt) => service(name, { createdAt }));
    assert.deepEqual(summary(run([web], services)), {
      a: 'assign 192.0.2.2',
      b: 'assign 192.0.2.3',
      c: 'assign 192.0.2.9',
      d: 'refused pool-exhausted',
    });
  });

  it('allocate() says when a pool excludes all its addresses', () => {
    const none = { exclude: [range('192.0.2.0/29')] };
    const text = 'pool "web" (192.0.2.0/29, 8 addresses) excludes all its IPv4 addresses';
    assert.equal(reasonOf([service('a')], [ruled(['192.0.2.0/29'], none)], 'a'), text);
    const registered = ruled(['192.0.2.0/29'], { ...none, externalIpam: 'netbox' });
    const other = `${text}, or netbox has them in populated ranges`;
    assert.equal(reasonOf([service('a')], [registered], 'a'), other);
  });

  it('allocate() skips any number of excluded addresses in one step', () => {
    let asked = 0;
    const availabilityOf = () => {
      asked += 1;
      return { kind: 'usable' as const };
    };
    const half = ruled(['2001:db8::/64'], { exclude: [range('2001:db8::/65')] });
    const result = run([half], [service('a', { ipFamilies: ['IPv6'] })], { availabilityOf });
    assert.deepEqual(summary(result), { a: 'assign 2001:db8:0:0:8000::' });
    assert.equal(asked, 1);
    assert.deepEqual([result.usage[0]?.size, result.usage[0]?.withheld], [`${2n ** 64n}`, `${2n ** 63n}`]);
  });

  it('allocate() gives no IPv4 address that ends in .0 or .255 with avoid_buggy_ips', () => {
    const pools = [ruled(['192.0.2.254-192.0.3.1', '2001:db8::/126'], { avoidBuggyIps: true })];
    const services = ['a', 'b', 'c'].map((name, createdAt) => service(name, { createdAt }));
    const result = run(pools, [...services, service('six', { ipFamilies: ['IPv6'] })]);
    assert.deepEqual(summary(result), {
      a: 'assign 192.0.2.254',
      b: 'assign 192.0.3.1',
      c: 'refused pool-exhausted',
      six: 'assign 2001:db8::',
    });
    assert.equal(result.usage[0]?.withheld, '2');
  });

  it('allocate() lets a Service keep an excluded VIP, even while another controller empties its status', () => {
    const has = service('has', { status: ['192.0.2.5'] });
    const result = run([web], [has]);
    assert.deepEqual(summary(result), { has: 'settled 192.0.2.5' });
    assert.deepEqual([result.usage[0]?.allocated, result.usage[0]?.withheld], [1, '5']);
    const former = {
      of: () => ({ service: has.key, uid: has.uid, addresses: [has.ingress[0]?.ip as never] }),
    };
    const emptied = { ...has, ingress: [] };
    assert.deepEqual(summary(run([web], [emptied], { former })), { has: 'assign 192.0.2.5' });
    const another = { ...emptied, uid: 'another' };
    assert.deepEqual(summary(run([web], [another], { former })), { has: 'assign 192.0.2.2' });
  });

  it('allocate() refuses an excluded address however it is requested, and names the rule', () => {
    const key = { annotations: { 'lbd.io/sharing-key': 'k' } };
    const has = service('has', { status: ['192.0.2.5'], ...key });
    const buggy = ruled(['198.51.100.0/24'], { avoidBuggyIps: true }, 'buggy');
    const table: readonly (readonly [ServiceChange, string, string])[] = [
      [{ ...key, ports: [{ protocol: 'TCP', port: 443 }] }, 'assign 192.0.2.2', ''],
      [
        { loadBalancerIp: '192.0.2.5', ports: [{ protocol: 'TCP', port: 443 }], ...key },
        'refused address-withheld',
        'spec.loadBalancerIP requests 192.0.2.5, but pool "web" excludes it',
      ],
      [
        { annotations: { 'lbd.io/addresses': '198.51.100.255' } },
        'refused address-withheld',
        'lbd.io/addresses requests 198.51.100.255, but pool "buggy" skips addresses that end in .0 or .255 (avoid_buggy_ips)',
      ],
    ];
    for (const [change, expected, reason] of table) {
      const services = [has, service('new', change)];
      assert.equal(brief(allocationOf(run([web, buggy], services), 'new')), expected);
      assert.equal(reasonOf(services, [web, buggy], 'new'), reason);
    }
  });
});

describe('allocate() in a pool that reserves addresses', () => {
  const reserve = { 'default/promised': ['192.0.2.0', '2001:db8::7'].map(ip) };
  const web = ruled(['192.0.2.0/30', '2001:db8::/64'], { reserve, exclude: [range('192.0.2.0')] });
  const spare = pool('spare', ['198.51.100.0/30']);
  const shares = (port: number) => ({
    annotations: { 'lbd.io/sharing-key': 'k' },
    ports: [{ protocol: 'TCP', port }],
  });
  const dual = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' } as const;

  type Case = readonly [what: string, promised: ServiceChange, expected: string];
  const cases: readonly Case[] = [
    ['gives a Service its reserved address, although the pool excludes it', {}, 'assign 192.0.2.0'],
    ['gives one of each family', dual, 'assign 192.0.2.0 2001:db8::7'],
    ['ignores what is reserved in another family', { ipFamilies: ['IPv6'] }, 'assign 2001:db8::7'],
    [
      'gives a Service the address that it asks for instead',
      { loadBalancerIp: '192.0.2.2' },
      'assign 192.0.2.2',
    ],
    [
      'gives a Service an address of the pool that it asks for instead',
      { annotations: { 'lbd.io/pool': 'spare' } },
      'assign 198.51.100.0',
    ],
    ['lets a Service keep another address', { status: ['192.0.2.3'] }, 'settled 192.0.2.3'],
  ];
  for (const [what, promised, expected] of cases) {
    it(`allocate() ${what}`, () => {
      const services = [service('older', { createdAt: -1 }), service('promised', promised)];
      const result = summary(run([web, spare], services));
      assert.deepEqual(result, { older: 'assign 192.0.2.1', promised: expected });
    });
  }

  it('allocate() gives a reserved address to no other Service, and names the one that it is for', () => {
    const asks = [service('asks', { loadBalancerIp: '192.0.2.0' })];
    assert.equal(
      reasonOf(asks, [web], 'asks'),
      'spec.loadBalancerIP requests 192.0.2.0, but pool "web" reserves it for default/promised',
    );
    const promised = service('promised', { status: ['192.0.2.0'], ...shares(80) });
    const sharer = service('sharer', { createdAt: 1, ...shares(443) });
    assert.deepEqual(summary(run([web], [promised, sharer])), {
      promised: 'settled 192.0.2.0',
      sharer: 'assign 192.0.2.1',
    });
    const former = { of: () => ({ service: sharer.key, uid: undefined, addresses: [ip('192.0.2.0')] }) };
    assert.deepEqual(summary(run([web], [sharer], { former })), { sharer: 'assign 192.0.2.1' });
  });

  it('allocate() lets a Service keep an address that is now reserved for another one, which waits and names it', () => {
    const services = [service('holder', { status: ['192.0.2.0'] }), service('promised')];
    const result = run([web], services);
    assert.deepEqual(summary(result), { holder: 'settled 192.0.2.0', promised: 'refused address-taken' });
    assert.equal(
      reasonOf(services, [web], 'promised'),
      'pool "web" reserves 192.0.2.0 for this Service: 192.0.2.0 is in use by default/holder',
    );
    assert.deepEqual(summary(run([web], services.slice(1))), { promised: 'assign 192.0.2.0' });
  });

  it('allocate() lets Services share an address that is reserved for both', () => {
    const both = { 'default/tcp': [ip('192.0.2.3')], 'default/udp': [ip('192.0.2.3')] };
    const pools = [ruled(['192.0.2.0/30'], { reserve: both })];
    const services = [service('tcp', shares(53)), service('udp', shares(54))];
    const expected = { tcp: 'assign 192.0.2.3', udp: 'assign 192.0.2.3' };
    assert.deepEqual(summary(run(pools, services)), expected);
    const strangers = [service('tcp'), service('udp')];
    assert.deepEqual(summary(run(pools, strangers)), { ...expected, udp: 'refused address-taken' });
  });

  it('allocate() takes the reservation of the first pool that has one, or of the pool that the Service names', () => {
    const pools = [
      ruled(['192.0.2.0/30'], { reserve: { 'default/a': [ip('192.0.2.3')] } }, 'one'),
      ruled(['198.51.100.0/30'], { reserve: { 'default/a': [ip('198.51.100.3')] } }, 'two'),
    ];
    assert.deepEqual(summary(run(pools, [service('a')])), { a: 'assign 192.0.2.3' });
    const named = service('a', { annotations: { 'lbd.io/pool': 'two' } });
    assert.deepEqual(summary(run(pools, [named])), { a: 'assign 198.51.100.3' });
  });

  it('poolRefusalReason() and the refusal of a full pool say what the pool withholds', () => {
    assert.equal(
      poolRefusalReason([web], ip('192.0.2.0'), () => undefined),
      'pool "web" reserves it for default/promised',
    );
    assert.equal(
      poolRefusalReason([web], ip('192.0.2.1'), () => undefined),
      undefined,
    );
    assert.equal(
      poolRefusalReason([web], ip('10.0.0.1'), () => undefined),
      undefined,
    );
    const services = [1, 2, 3, 4].map((createdAt) => service(`s${createdAt}`, { createdAt }));
    assert.equal(
      reasonOf(services, [web], 's4'),
      `pool "web" (192.0.2.0/30, 2001:db8::/64, ${2n ** 64n + 4n} addresses) has no free IPv4 address: 3 in use, 1 withheld by the pool's rules`,
    );
  });

  it('allocate() probes reserved addresses ahead, and does not count them as free', () => {
    const { probeAhead, usage } = run([web], [service('holder', { status: ['192.0.2.0'] })]);
    assert.deepEqual(probeAhead, [{ ip: '2001:db8::7', urgency: 'later' }]);
    assert.equal(usage[0]?.withheld, '1');
    assert.equal(run([web], []).usage[0]?.withheld, '2');
  });
});

describe('allocate() in a pool with share', () => {
  const shares = (port: number, change: ServiceChange = {}): ServiceChange => ({
    annotations: { 'lbd.io/sharing-key': 'k' },
    ports: [{ protocol: 'TCP', port }],
    createdAt: port,
    ...change,
  });
  const addresses = ['192.0.2.0/29'];
  const [all, own, none] = [{}, { share: 'namespace' }, { share: 'none' }] as const;

  it('allocate() lets new Services share an address only as the pool allows it', () => {
    const services = [
      service('a', shares(1)),
      service('b', shares(2)),
      service('c', shares(3, { namespace: 'crm' })),
      service('d', shares(4, { namespace: 'crm' })),
    ];
    const table = [
      [all, '192.0.2.0', '192.0.2.0', '192.0.2.0', '192.0.2.0'],
      [own, '192.0.2.0', '192.0.2.0', '192.0.2.1', '192.0.2.1'],
      [none, '192.0.2.0', '192.0.2.1', '192.0.2.2', '192.0.2.3'],
    ] as const;
    for (const [rules, ...expected] of table) {
      const { allocations } = run([ruled(addresses, rules)], services);
      assert.deepEqual(
        allocations.flatMap((each) => ('addresses' in each ? each.addresses : [])),
        expected,
      );
    }
  });

  it("allocate() reports the rule to a Service that requests another Service's VIP", () => {
    const holder = service('a', shares(1, { status: ['192.0.2.3'] }));
    const asks = service('b', shares(2, { namespace: 'crm', loadBalancerIp: '192.0.2.3' }));
    const reason = (rules: PoolRules) => {
      const allocation = run([ruled(addresses, rules)], [holder, asks]).allocations[1];
      return allocation?.kind === 'refused' ? allocation.reason : allocation?.kind;
    };
    assert.equal(reason(all), 'assign');
    assert.equal(
      reason(own),
      'spec.loadBalancerIP requests 192.0.2.3: default/a uses it, and pool "web" allows sharing only within a namespace (share = "namespace")',
    );
    assert.equal(
      reason(none),
      'spec.loadBalancerIP requests 192.0.2.3: pool "web" does not allow Services to share a VIP (share = "none")',
    );
  });

  it('allocate() lets Services keep the address that they share already, also when their statuses are emptied', () => {
    const services = [1, 2].map((port) => service(`s${port}`, shares(port, { status: ['192.0.2.3'] })));
    const pools = [ruled(addresses, none)];
    assert.deepEqual(summary(run(pools, services)), { s1: 'settled 192.0.2.3', s2: 'settled 192.0.2.3' });
    const former = {
      of: (key: Service['key']) => ({
        service: key,
        uid: `uid-${key.slice(8)}`,
        addresses: [ip('192.0.2.3')],
      }),
    };
    const emptied = services.map((each) => ({ ...each, ingress: [] }));
    assert.deepEqual(summary(run(pools, emptied, { former })), {
      s1: 'assign 192.0.2.3',
      s2: 'assign 192.0.2.3',
    });
  });
});

describe('allocate() in a pool with max_per_namespace', () => {
  const shop = ruled(['192.0.2.0/29', '2001:db8::/64'], { maxPerNamespace: 2 }, 'shop');
  const more = pool('more', ['198.51.100.0/30'], false);

  it('allocate() assigns a namespace at most that many VIPs per family, then uses the next pool', () => {
    const names = ['a', 'b', 'c'];
    const services = [
      ...names.map((name, createdAt) => service(name, { createdAt })),
      service('six', { ipFamilies: ['IPv6'] }),
      service('other', { namespace: 'crm', createdAt: 9 }),
    ];
    const given = {
      a: 'assign 192.0.2.0',
      b: 'assign 192.0.2.1',
      six: 'assign 2001:db8::',
      'crm/other': 'assign 192.0.2.2',
    };
    assert.deepEqual(summary(run([shop, more], services)), { ...given, c: 'refused quota-reached' });
    assert.deepEqual(summary(run([shop, { ...more, autoAssign: true }], services)), {
      ...given,
      c: 'assign 198.51.100.0',
    });
    assert.equal(
      reasonOf(services, [shop, more], 'c'),
      'namespace "default" has 2 IPv4 VIPs from pool "shop", and max_per_namespace is 2',
    );
  });

  it('allocate() counts a shared address once, and lets another Service join it', () => {
    const shares = (port: number) => ({
      annotations: { 'lbd.io/sharing-key': 'k' },
      ports: [{ protocol: 'TCP', port }],
      createdAt: port,
    });
    const has = [1, 2].map((port) => service(`s${port}`, { ...shares(port), status: ['192.0.2.5'] }));
    const services = [
      ...has,
      service('s3', shares(3)),
      service('own', { createdAt: 4 }),
      service('late', { createdAt: 5 }),
    ];
    assert.deepEqual(summary(run([shop], services)), {
      s1: 'settled 192.0.2.5',
      s2: 'settled 192.0.2.5',
      s3: 'assign 192.0.2.5',
      own: 'assign 192.0.2.0',
      late: 'refused quota-reached',
    });
  });

  it('allocate() counts a VIP that one Service releases as new for a Service that would join it', () => {
    const one = ruled(['192.0.2.0/29'], { maxPerNamespace: 1 }, 'shop');
    const key = { 'lbd.io/sharing-key': 'k' };
    const moves = service('moves', {
      annotations: { ...key, 'lbd.io/addresses': '192.0.2.5' },
      ports: [{ protocol: 'TCP', port: 1 }],
      status: ['192.0.2.1'],
    });
    const joins = service('joins', { annotations: key, ports: [{ protocol: 'TCP', port: 2 }], createdAt: 2 });
    assert.deepEqual(summary(run([one], [moves, joins])), {
      moves: 'assign 192.0.2.5',
      joins: 'assign 192.0.2.5',
    });
  });

  it('allocate() lets Services keep VIPs beyond the quota, and replace one with another', () => {
    const status = (last: number) => ({ status: [`192.0.2.${last}`], createdAt: last });
    const three = [1, 2, 3].map((last) => service(`s${last}`, status(last)));
    assert.deepEqual(summary(run([shop], three)), {
      s1: 'settled 192.0.2.1',
      s2: 'settled 192.0.2.2',
      s3: 'settled 192.0.2.3',
    });
    const moving = service('s2', { ...status(2), loadBalancerIp: '192.0.2.6' });
    const waiting = service('s4', { createdAt: 4 });
    assert.deepEqual(summary(run([shop], [service('s1', status(1)), moving, waiting])), {
      s1: 'settled 192.0.2.1',
      s2: 'assign 192.0.2.6',
      s4: 'refused quota-reached',
    });
    const asks = service('s4', { createdAt: 4, loadBalancerIp: '192.0.2.6' });
    assert.equal(
      reasonOf([...three, asks], [shop], 's4'),
      'spec.loadBalancerIP requests 192.0.2.6: namespace "default" has 3 IPv4 VIPs from pool "shop", and max_per_namespace is 2',
    );
  });
});

describe('allocate() in a pool with keep_released', () => {
  const web = ruled(['192.0.2.0/30'], { keepReleasedMs: 1_000 });
  const OLD = 'default/old' as ServiceKey;
  const released =
    (agoMs: number) =>
    (address: Ip): VipRelease | undefined =>
      address === '192.0.2.0' ? { services: [OLD], agoMs } : undefined;
  const KEPT = 'pool "web" keeps it for default/old, which had it before (keep_released)';

  it('allocate() withholds a released address for that long, and reports when it becomes free', () => {
    const get = (agoMs: number) => run([web], [service('new')], { releaseOf: released(agoMs) });
    assert.deepEqual(summary(get(0)), { new: 'assign 192.0.2.1' });
    assert.deepEqual(summary(get(999)), { new: 'assign 192.0.2.1' });
    assert.equal(get(999).validForMs, 1);
    assert.equal(get(999).usage[0]?.withheld, '1');
    assert.deepEqual(summary(get(1_000)), { new: 'assign 192.0.2.0' });
    assert.equal(get(1_000).validForMs, Number.POSITIVE_INFINITY);
    const plain = run([ruled(['192.0.2.0/30'], {})], [service('new')], { releaseOf: released(0) });
    assert.deepEqual(summary(plain), { new: 'assign 192.0.2.0' });
  });

  it('allocate() assigns a released address to a new Service of the same name', () => {
    const former = { of: () => ({ service: OLD, uid: undefined, addresses: [ip('192.0.2.0')] }) };
    const options = { former, releaseOf: released(0) };
    assert.deepEqual(summary(run([web], [service('old')], options)), { old: 'assign 192.0.2.0' });
    const asks = service('old', { loadBalancerIp: '192.0.2.0' });
    assert.deepEqual(summary(run([web], [asks], options)), { old: 'assign 192.0.2.0' });
  });

  it('allocate() names the Service that it is kept for', () => {
    const releaseOf = released(0);
    const asks = run([web], [service('new', { loadBalancerIp: '192.0.2.0' })], { releaseOf });
    const refused = allocationOf(asks, 'new');
    assert.equal(
      refused.kind === 'refused' && refused.reason,
      `spec.loadBalancerIP requests 192.0.2.0: ${KEPT}`,
    );
    assert.equal(poolRefusalReason([web], ip('192.0.2.0'), releaseOf), KEPT);
    const full = [1, 2, 3, 4].map((createdAt) => service(`s${createdAt}`, { createdAt }));
    const last = allocationOf(run([web], full, { releaseOf }), 's4');
    assert.equal(
      last.kind === 'refused' && last.reason,
      'pool "web" (192.0.2.0/30, 4 addresses) has no free address: 3 in use, 1 held for Services that had them before',
    );
  });

  it('allocate() lets a Service share a released VIP that another Service still has', () => {
    const shares = (port: number, change: ServiceChange = {}) => ({
      annotations: { 'lbd.io/sharing-key': 'k' },
      ports: [{ protocol: 'TCP', port }],
      ...change,
    });
    const services = [service('has', shares(1, { status: ['192.0.2.0'] })), service('new', shares(2))];
    const result = summary(run([web], services, { releaseOf: released(0) }));
    assert.deepEqual(result, { has: 'settled 192.0.2.0', new: 'assign 192.0.2.0' });
  });
});
