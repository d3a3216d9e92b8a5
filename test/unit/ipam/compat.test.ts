import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { serviceItem } from '../../../src/kube/objects.ts';
import type { Service } from '../../../src/kube/types.ts';
import { COMPAT_PROJECTS, type Compat } from '../../../src/lib/compat.ts';
import { fc, runs } from '../fast-check.ts';
import { allocationOf, pool, run, type ServiceChange, service, summary } from './fixtures.ts';

const POOLS = [
  pool('default', ['192.0.2.0/28']),
  pool('public', ['198.51.100.0/29', '198.51.100.16/29'], false),
];

function given(compat: Compat, ...services: readonly Service[]): Record<string, string> {
  return summary(run(POOLS, services, { compat }));
}

function annotated(name: string, annotations: Readonly<Record<string, string>>, change: ServiceChange = {}) {
  return service(name, { annotations, ...change });
}

/** On another port than the Services that `service()` makes. */
const TLS = { createdAt: 1, ports: [{ protocol: 'TCP', port: 443 }] } as const;

const IGNORED = 'assign 192.0.2.0 !annotation-ignored';

type Annotation = readonly [Compat[number], string];

const POOL_NAMES: readonly Annotation[] = [
  ['metallb', 'metallb.io/address-pool'],
  ['metallb', 'metallb.universe.tf/address-pool'],
  ['purelb', 'purelb.io/service-group'],
  ['openelb', 'eip.openelb.kubesphere.io/v1alpha2'],
];
const ADDRESSES: readonly Annotation[] = [
  ['metallb', 'metallb.io/loadBalancerIPs'],
  ['metallb', 'metallb.universe.tf/loadBalancerIPs'],
  ['purelb', 'purelb.io/addresses'],
  ['openelb', 'eip.openelb.kubesphere.io/v1alpha1'],
  ['kube-vip', 'kube-vip.io/loadbalancerIPs'],
  ['cilium', 'lbipam.cilium.io/ips'],
  ['cilium', 'io.cilium/lb-ipam-ips'],
];
const KEYS: readonly Annotation[] = [
  ['metallb', 'metallb.io/allow-shared-ip'],
  ['metallb', 'metallb.universe.tf/allow-shared-ip'],
  ['purelb', 'purelb.io/allow-shared-ip'],
  ['cilium', 'lbipam.cilium.io/sharing-key'],
  ['cilium', 'io.cilium/lb-ipam-sharing-key'],
];

describe('allocate() with compat', () => {
  for (const [project, name] of POOL_NAMES)
    it(`reads the pool from ${name}, and reports a pool that does not exist`, () => {
      const one = annotated('a', { [name]: 'public' });
      assert.deepEqual(given([project], one), { a: 'assign 198.51.100.0' });
      assert.deepEqual(given([], one), { a: project === 'metallb' ? 'assign 198.51.100.0' : IGNORED });
      const refused = allocationOf(run(POOLS, [annotated('a', { [name]: 'x' })], { compat: [project] }), 'a');
      assert.ok(refused.kind === 'refused');
      assert.ok(refused.reason.startsWith(`${name} names "x", which is not a pool`), refused.reason);
    });

  for (const [project, name] of ADDRESSES)
    it(`reads the address from ${name}, and reports one that is unavailable`, () => {
      const one = annotated('a', { [name]: '192.0.2.7' });
      assert.deepEqual(given([project], one), { a: 'assign 192.0.2.7' });
      assert.deepEqual(given([], one), { a: project === 'metallb' ? 'assign 192.0.2.7' : IGNORED });
      const holder = service('b', { status: ['192.0.2.7'] });
      const refused = allocationOf(run(POOLS, [one, holder], { compat: [project] }), 'a');
      assert.ok(refused.kind === 'refused');
      assert.equal(refused.reason, `${name} requests 192.0.2.7: 192.0.2.7 is in use by default/b`);
    });

  for (const [project, name] of KEYS)
    it(`reads the sharing key from ${name} as lbd.io/sharing-key`, () => {
      const services = [annotated('a', { [name]: 'k' }), annotated('b', { 'lbd.io/sharing-key': 'k' }, TLS)];
      assert.deepEqual(given([project], ...services), { a: 'assign 192.0.2.0', b: 'assign 192.0.2.0' });
      assert.deepEqual(given([], ...services), {
        a: project === 'metallb' ? 'assign 192.0.2.0' : IGNORED,
        b: 'assign 192.0.2.1',
      });
    });

  it('reads purelb.io/multi-pool as lbd.io/multi', () => {
    const one = annotated('a', { 'purelb.io/multi-pool': 'true', 'purelb.io/service-group': 'public' });
    assert.deepEqual(given(['purelb'], one), { a: 'assign 198.51.100.0 198.51.100.16' });
  });

  it('serves the classes of the projects besides its own', () => {
    const classes: Readonly<Record<string, readonly string[]>> = {
      purelb: ['purelb.io/purelb', 'purelb.io/purelbv2'],
      'kube-vip': ['kube-vip.io/kube-vip-class'],
      cilium: ['io.cilium/l2-announcer', 'io.cilium/bgp-control-plane'],
    };
    const all = Object.values(classes).flat();
    const services = all.map((loadBalancerClass) => service(loadBalancerClass, { loadBalancerClass }));
    for (const project of COMPAT_PROJECTS) {
      const served = Object.keys(given([project], ...services, service('none')));
      assert.deepEqual(served.sort(), ['none', ...(classes[project] ?? [])].sort(), project);
    }
  });

  it("prefers lbd's annotation, then the projects in order with their newest name first, then the spec field", () => {
    const annotations = {
      'lbd.io/addresses': '192.0.2.1',
      'kube-vip.io/loadbalancerIPs': '192.0.2.2',
      'metallb.io/loadBalancerIPs': '192.0.2.3',
      'metallb.universe.tf/loadBalancerIPs': '192.0.2.4',
    };
    const left = Object.entries(annotations);
    for (const last of [1, 2, 3, 4, 5]) {
      const one = annotated('a', Object.fromEntries(left), { loadBalancerIp: '192.0.2.5' });
      const warning = last === 1 || last === 5 ? '' : ' !annotation-ignored';
      assert.deepEqual(given(['kube-vip', 'metallb'], one), { a: `assign 192.0.2.${last}${warning}` });
      left.shift();
    }
    const both = annotated('a', annotations);
    delete (both.annotations as Record<string, string>)['lbd.io/addresses'];
    assert.deepEqual(given(['metallb', 'kube-vip'], both), { a: 'assign 192.0.2.3' });
  });

  it("never replaces a VIP because of another project's annotation", () => {
    const annotations = { 'metallb.io/address-pool': 'public', 'metallb.io/loadBalancerIPs': '198.51.100.1' };
    const has = { status: ['192.0.2.9'] };
    const compat = ['metallb'] as const;
    assert.deepEqual(given(compat, annotated('a', annotations, has)), {
      a: 'settled 192.0.2.9 !annotation-ignored',
    });
    const wrong = { 'metallb.io/address-pool': 'gone', 'metallb.io/loadBalancerIPs': 'x' };
    assert.deepEqual(given(compat, annotated('a', wrong, has)), {
      a: 'settled 192.0.2.9 !annotation-ignored',
    });
    // lbd's own annotation does move it, but not to the address in the other one.
    const own = { ...annotations, 'lbd.io/pool': 'public' };
    assert.deepEqual(given(compat, annotated('a', own, has)), {
      a: 'assign 198.51.100.0 !annotation-ignored',
    });
    // Nor does it when another controller emptied the status.
    const former = { of: () => ({ service: one.key, uid: one.uid, addresses: ['192.0.2.9' as never] }) };
    const one = annotated('a', annotations);
    const restored = run(POOLS, [one], { compat, former });
    assert.deepEqual(summary(restored), { a: 'assign 192.0.2.9 !annotation-ignored' });
  });

  it('lets kube-vip and OpenELB Services share a VIP that both request, if their ports differ', () => {
    for (const [project, name] of ADDRESSES) {
      const asks = { [name]: '192.0.2.7' };
      const isShared = project === 'kube-vip' || project === 'openelb';
      const expected = {
        a: 'settled 192.0.2.7',
        b: isShared ? 'settled 192.0.2.7' : 'refused address-taken',
      };
      const status = { status: ['192.0.2.7'] };
      const services = [annotated('a', asks, status), annotated('b', asks, { ...TLS, ...status })];
      assert.deepEqual(given([project], ...services), expected, name);
      if (!isShared) continue;
      assert.equal(
        given([project], annotated('a', asks), annotated('b', asks, TLS))['b'],
        'assign 192.0.2.7',
      );
      const clashing = annotated('b', asks, { createdAt: 1 });
      const refused = allocationOf(run(POOLS, [annotated('a', asks), clashing], { compat: [project] }), 'b');
      assert.ok(refused.kind === 'refused');
      assert.equal(
        refused.reason,
        `${name} requests 192.0.2.7: 192.0.2.7 is shared, but its port TCP/80 is used by default/a`,
      );
      const unnamed = service('b', { ...TLS, ...status });
      assert.equal(given([project], annotated('a', asks, status), unnamed)['b'], 'assign 192.0.2.0');
    }
  });

  it('lets Services share the address in spec.loadBalancerIP only for OpenELB and kube-vip', () => {
    const asks = { loadBalancerIp: '192.0.2.7' };
    const services = [service('a', asks), service('b', { ...TLS, ...asks })];
    assert.equal(given(['openelb'], ...services)['b'], 'assign 192.0.2.7');
    assert.equal(given(['kube-vip'], ...services)['b'], 'assign 192.0.2.7');
    for (const compat of [[], ['metallb', 'purelb', 'cilium']] as const)
      assert.equal(given(compat, ...services)['b'], 'refused address-taken');
  });

  it('lets a Service join by spec.loadBalancerIP only as far as the pool and the first Service allow', () => {
    const asks = { loadBalancerIp: '192.0.2.7' };
    const joins = (share: 'namespace' | 'none' | undefined, first: ServiceChange, second: ServiceChange) => {
      const pools = [pool('default', ['192.0.2.0/28'], true, share && { share })];
      const services = [
        service('a', { status: ['192.0.2.7'], ...first }),
        service('b', { ...TLS, ...asks, ...second }),
      ];
      return run(pools, services, { compat: ['kube-vip'] }).allocations.at(-1)?.kind === 'assign';
    };
    const copied = { ...asks, annotations: { 'kube-vip.io/loadbalancerIPs': '192.0.2.7' } };
    const tenant = { namespace: 'tenant' };
    assert.equal(joins(undefined, copied, tenant), true);
    assert.equal(joins('namespace', asks, {}), true);
    assert.equal(joins('namespace', asks, tenant), false);
    assert.equal(joins('none', asks, {}), false);
    assert.equal(joins(undefined, {}, {}), false, 'the first Service does not name the address');
    assert.equal(joins(undefined, asks, { ports: [{ protocol: 'TCP', port: 80 }] }), false);
  });

  it('warns of all annotations of kube-vip that lbd does not implement, and keeps the VIP', () => {
    const warningOf = (annotations: Readonly<Record<string, string>>, compat: Compat) => {
      const item = serviceItem({
        metadata: { namespace: 'default', name: 'a', resourceVersion: '1', annotations },
        spec: { type: 'LoadBalancer' },
        status: { loadBalancer: { ingress: [{ ip: '192.0.2.7' }] } },
      });
      assert.ok(item?.value !== undefined);
      const allocation = allocationOf(run(POOLS, [item.value], { compat }), 'a');
      assert.ok(allocation.kind === 'settled');
      return allocation.unmet;
    };
    const annotations = {
      'lbd.io/egress': 'true',
      'kube-vip.io/egress-allowed-networks': '10.1.0.0/16',
      'kube-vip.io/egress-denied-networks': '10.2.0.0/16',
      'kube-vip.io/egress-destination-ports': 'tcp:25',
      'kube-vip.io/serviceInterface': 'eth1',
    };
    for (const compat of [['kube-vip'], []] as const)
      assert.deepEqual(warningOf(annotations, compat), {
        code: 'annotation-ignored',
        reason:
          'lbd ignores kube-vip.io/egress-allowed-networks, kube-vip.io/egress-denied-networks, kube-vip.io/egress-destination-ports: the egress IP applies to all traffic, except to the networks in [egress] inside; and kube-vip.io/serviceInterface: use a pool with "interfaces"',
      });
    const harmless = {
      'kube-vip.io/vipHost': 'h1',
      'kube-vip.io/forwardUPNP': 'false',
      'kube-vip.io/egress-denied-networks': '',
    };
    assert.equal(warningOf(harmless, ['kube-vip']), undefined);
  });

  it('lets a Service join a shared VIP only if it may share with every holder', () => {
    const named = { 'kube-vip.io/loadbalancerIPs': '192.0.2.7' };
    const keyed = { 'lbd.io/sharing-key': 'k' };
    const port = (number: number) => ({
      createdAt: number,
      status: ['192.0.2.7'],
      ports: [{ protocol: 'TCP', port: number }],
    });
    const both = annotated('a', { ...named, ...keyed }, port(1));
    const [byKey, byName] = [annotated('b', keyed, port(2)), annotated('c', named, port(3))];
    const pairs = [given(['kube-vip'], both, byKey), given(['kube-vip'], both, byName)];
    assert.deepEqual(
      pairs.map((each) => Object.values(each)),
      Array(2).fill(Array(2).fill('settled 192.0.2.7')),
    );
    assert.equal(given(['kube-vip'], both, byKey, byName)['c'], 'refused address-taken');
  });

  it("refuses kube-vip's DHCP request while no pool uses DHCP", () => {
    const dhcp = { 'kube-vip.io/loadbalancerIPs': '0.0.0.0' };
    const refused = allocationOf(run(POOLS, [annotated('a', dhcp)], { compat: ['kube-vip'] }), 'a');
    assert.ok(refused.kind === 'refused');
    assert.equal(
      refused.reason,
      'kube-vip.io/loadbalancerIPs: 0.0.0.0 requests an address from DHCP, but no pool has ipam = "dhcp": specify an address, or remove the request',
    );
    const has = annotated('a', dhcp, { status: ['192.0.2.9'] });
    assert.deepEqual(given(['kube-vip'], has), { a: 'settled 192.0.2.9 !annotation-ignored' });
  });

  it("gives new Services the same VIPs as with lbd's annotations", async () => {
    const names = {
      metallb: ['metallb.io/address-pool', 'metallb.io/loadBalancerIPs', 'metallb.io/allow-shared-ip'],
      purelb: ['purelb.io/service-group', 'purelb.io/addresses', 'purelb.io/allow-shared-ip'],
    } as const;
    const wish = fc.record({
      pool: fc.constantFrom('', 'default', 'public', 'nope', 'public,default'),
      addresses: fc.constantFrom('', '', '192.0.2.1', '198.51.100.1,198.51.100.2', 'x'),
      key: fc.constantFrom('', 'k', 'l'),
      port: fc.constantFrom(53, 80, 443),
    });
    await fc.assert(
      fc.property(
        fc.array(wish, { maxLength: 12 }),
        fc.constantFrom('metallb', 'purelb'),
        (wishes, project) => {
          const services = (words: readonly string[]) =>
            wishes.map(({ pool: from, addresses, key, port }, index) => {
              const [first = '', second = '', third = ''] = words;
              const annotations = { [first]: from, [second]: addresses, [third]: key };
              return annotated(`s${index}`, annotations, {
                createdAt: index,
                ports: [{ protocol: 'TCP', port }],
              });
            });
          const own = given([], ...services(['lbd.io/pool', 'lbd.io/addresses', 'lbd.io/sharing-key']));
          assert.deepEqual(given([project], ...services(names[project])), own);
        },
      ),
      { numRuns: runs(300) },
    );
  });
});

it('kube-vip.io/ignore leaves a Service to another load balancer, and no other Service gets its IP', () => {
  const ignored = annotated('web', { 'kube-vip.io/ignore': 'true' }, { status: ['192.0.2.0'] });
  const others = [
    annotated('new', { 'kube-vip.io/ignore': 'true' }),
    annotated('served', { 'kube-vip.io/ignore': 'false' }),
  ];
  assert.deepEqual(given(['kube-vip'], ignored, ...others), { served: 'assign 192.0.2.1' });
  assert.deepEqual(Object.keys(given(['metallb'], ignored, ...others)).sort(), ['new', 'served', 'web']);
});
