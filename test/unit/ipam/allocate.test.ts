import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type AllocationResult, MAX_PROBE_AHEAD, prepareAllocation } from '../../../src/ipam/allocate.ts';
import { MAX_LISTED_BLOCKED } from '../../../src/ipam/free-addresses.ts';
import { MAX_BLOCKED_SKIPS } from '../../../src/ipam/free-search.ts';
import type { AddressAvailability } from '../../../src/ipam/types.ts';
import type { Service } from '../../../src/kube/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import {
  allocationOf,
  applied,
  brief,
  ip,
  pool,
  range,
  run,
  type ServiceChange,
  service,
  summary,
} from './fixtures.ts';

const WEB = pool('web', ['192.0.2.0/29']);
const SPARE = pool('spare', ['198.51.100.0/30'], false);
const DUAL = pool('dual', ['203.0.113.0/30', '2001:db8::/126']);
const POOLS = [WEB, SPARE];
const EMPTY = pool('empty', ['203.0.113.0'], false, { exclude: [range('203.0.113.0')] });

const blockedOnly =
  (...addresses: readonly string[]) =>
  (address: Ip): AddressAvailability =>
    addresses.includes(address)
      ? { kind: 'blocked', reason: '02:00:00:00:00:01 answers for it' }
      : { kind: 'usable' };

describe('allocate() on new Services', () => {
  it('allocate() gives the lowest free address by number, whatever the order of the ranges', () => {
    const scattered = [pool('a', ['192.0.2.16-192.0.2.17', '192.0.2.9/32'])];
    const services = ['a', 'b', 'c'].map((name, index) => service(name, { createdAt: index }));
    assert.deepEqual(summary(run(scattered, services)), {
      a: 'assign 192.0.2.9',
      b: 'assign 192.0.2.16',
      c: 'assign 192.0.2.17',
    });
  });

  it('allocate() chooses VIPs for at most maxChoices new Services, and keeps all existing VIPs', () => {
    const services = [
      ...['a', 'b', 'c'].map((name, index) => service(name, { createdAt: index })),
      service('old', { createdAt: 9, status: ['192.0.2.5', '192.0.2.6'] }),
      service('gone', { createdAt: 10, status: ['10.9.9.9'], annotations: { 'lbd.io/pool': 'web' } }),
    ];
    const limited = summary(run(POOLS, services, { maxChoices: 1 }));
    const { b, c, ...others } = limited;
    const { b: _b, c: _c, ...all } = summary(run(POOLS, services));
    assert.deepEqual([b, c], ['probing ', 'probing ']);
    assert.deepEqual(Object.keys(others), Object.keys(all));
    assert.equal(others['a'], 'assign 192.0.2.0');
    assert.equal(others['old'], all['old']);
  });

  it('allocate() serves the older Service first, then the lower uid, whatever the input order', () => {
    const services = [
      service('late', { createdAt: 9 }),
      service('b', { createdAt: 1, uid: 'b' }),
      service('a', { createdAt: 1, uid: 'a' }),
    ];
    const expected = { a: 'assign 192.0.2.0', b: 'assign 192.0.2.1', late: 'assign 192.0.2.2' };
    assert.deepEqual(summary(run(POOLS, services)), expected);
    assert.deepEqual(summary(run(POOLS, services.toReversed())), expected);
  });

  it('allocate() goes to the next pool in configuration order when the first is full', () => {
    const pools = [pool('one', ['192.0.2.9/32']), SPARE, pool('two', ['198.51.100.9/32'])];
    const services = ['a', 'b', 'c'].map((name, index) => service(name, { createdAt: index }));
    const result = run(pools, services);
    assert.deepEqual(summary(result), {
      a: 'assign 192.0.2.9',
      b: 'assign 198.51.100.9',
      c: 'refused pool-exhausted',
    });
    const refused = allocationOf(result, 'c');
    assert(refused.kind === 'refused');
    assert.match(
      refused.reason,
      /pool "one" \(192\.0\.2\.9\/32, 1 address\).*pool "two" \(198\.51\.100\.9\/32/,
    );
  });

  it('allocate() skips used, blocked and unusable addresses', () => {
    const services = [service('old', { status: ['192.0.2.0'] }), service('new')];
    assert.equal(
      brief(allocationOf(run(POOLS, services, { availabilityOf: blockedOnly('192.0.2.1') }), 'new')),
      'assign 192.0.2.2',
    );
    const multicast = [pool('a', ['223.255.255.255-224.0.0.3'])];
    assert.deepEqual(summary(run(multicast, [service('a'), service('b')])), {
      a: 'assign 223.255.255.255',
      b: 'refused pool-exhausted',
    });
  });

  it('allocate() serves only Services of the configured class', () => {
    const services = [service('none'), service('lbd', { loadBalancerClass: 'lbd.io/lbd' })];
    assert.deepEqual(summary(run(POOLS, services)), { none: 'assign 192.0.2.0' });
    assert.deepEqual(summary(run(POOLS, services, { loadBalancerClass: 'lbd.io/lbd' })), {
      lbd: 'assign 192.0.2.0',
    });
  });

  it('allocate() gives no new address to a Service that is being deleted, and keeps its current one', () => {
    const services = [
      service('bare', { deleting: true }),
      service('served', { deleting: true, status: ['192.0.2.3'], annotations: { 'lbd.io/pool': 'spare' } }),
    ];
    assert.deepEqual(summary(run(POOLS, services)), { served: 'settled 192.0.2.3' });
  });

  it('allocate() reports that there is no pool', () => {
    assert.deepEqual(summary(run([], [service('a')])), { a: 'refused no-pool' });
    const refused = allocationOf(run([SPARE], [service('a')]), 'a');
    assert(refused.kind === 'refused' && refused.code === 'no-pool');
    assert.match(refused.reason, /auto_assign = false.*"spare"/);
  });
});

describe('allocate() on requests of a Service', () => {
  type Case = readonly [string, ServiceChange, string, RegExp?];
  const taken = service('taken', { status: ['192.0.2.5'] });
  const cases: readonly Case[] = [
    ['pool', { annotations: { 'lbd.io/pool': 'spare' } }, 'assign 198.51.100.0'],
    [
      'unknown pool',
      { annotations: { 'lbd.io/pool': 'nope' } },
      'refused unknown-pool',
      /"nope".*"web", "spare"/,
    ],
    ['address by annotation', { annotations: { 'lbd.io/addresses': ' 192.0.2.4 ' } }, 'assign 192.0.2.4'],
    ['address by field', { loadBalancerIp: '192.0.2.4' }, 'assign 192.0.2.4'],
    ['address of a named-only pool', { loadBalancerIp: '198.51.100.2' }, 'assign 198.51.100.2'],
    [
      'annotation before field',
      { loadBalancerIp: '192.0.2.4', annotations: { 'lbd.io/addresses': '192.0.2.3' } },
      'assign 192.0.2.3',
    ],
    [
      'blank annotations',
      { annotations: { 'lbd.io/addresses': ' ', 'lbd.io/pool': '' } },
      'assign 192.0.2.0',
    ],
    [
      'a pool, in capital letters',
      { annotations: { 'lbd.io/Pool': 'spare' } },
      'refused annotation-misspelt',
      /"lbd.io\/Pool": did you mean lbd.io\/pool\?/,
    ],
    [
      'an address, beside a right annotation',
      { annotations: { 'lbd.io/pool': 'spare', 'LBD.io/address': '198.51.100.2' } },
      'refused annotation-misspelt',
      /did you mean lbd.io\/addresses\?/,
    ],
    [
      'something that only another lbd knows',
      { annotations: { 'lbd.io/weather': 'fine', 'lbd.io/pool': 'spare' } },
      'assign 198.51.100.0 !annotation-ignored',
    ],
    ['taken address', { loadBalancerIp: '192.0.2.5' }, 'refused address-taken', /default\/taken/],
    ['blocked address', { loadBalancerIp: '192.0.2.6' }, 'refused address-taken', /02:00:00:00:00:01/],
    ['address in no pool', { loadBalancerIp: '10.0.0.1' }, 'refused address-not-in-pool', /"web", "spare"/],
    [
      'address of another pool than named',
      { loadBalancerIp: '192.0.2.4', annotations: { 'lbd.io/pool': 'spare' } },
      'refused address-not-in-pool',
      /pool "web".*names "spare"/,
    ],
    ['loopback', { loadBalancerIp: '127.0.0.1' }, 'refused address-unusable', /loopback/],
    ['multicast', { loadBalancerIp: '224.0.0.1' }, 'refused address-unusable', /multicast/],
    ['rubbish', { loadBalancerIp: 'www.example.org' }, 'refused address-invalid', /"www.example.org"/],
    [
      'a megabyte of rubbish',
      { annotations: { 'lbd.io/addresses': 'x'.repeat(1 << 20) } },
      'refused address-invalid',
      /^.{1,200}$/,
    ],
    ['octal', { loadBalancerIp: '192.0.2.010' }, 'refused address-invalid'],
    [
      'several of one family',
      { annotations: { 'lbd.io/addresses': '192.0.2.2, 192.0.2.1,192.0.2.2' } },
      'assign 192.0.2.2 192.0.2.1',
    ],
    [
      'several, one of them taken',
      { annotations: { 'lbd.io/addresses': '192.0.2.1,192.0.2.5' } },
      'refused address-taken',
      /default\/taken/,
    ],
    [
      'more than a status can have',
      {
        annotations: { 'lbd.io/addresses': Array.from({ length: 17 }, (_, last) => `10.0.0.${last}`).join() },
      },
      'refused address-invalid',
      /at most 16 addresses/,
    ],
    [
      'several pools, of which the first is empty',
      { annotations: { 'lbd.io/pool': 'empty, spare,web' } },
      'assign 198.51.100.0',
    ],
    [
      'several pools, of which one does not exist',
      { annotations: { 'lbd.io/pool': 'nope,spare' } },
      'assign 198.51.100.0 !annotation-ignored',
    ],
    [
      'several unknown pools',
      { annotations: { 'lbd.io/pool': 'nope,neither' } },
      'refused unknown-pool',
      /names "nope" and "neither", which are not pools; the pools are/,
    ],
    [
      'an address of another pool than the named ones',
      { loadBalancerIp: '192.0.2.4', annotations: { 'lbd.io/pool': 'spare,empty' } },
      'refused address-not-in-pool',
      /pool "web".*names "spare", "empty"/,
    ],
    [
      'an address with leading zeros',
      { annotations: { 'lbd.io/addresses': '192.0.2.004' } },
      'refused address-invalid',
      /got "192\.0\.2\.004"; did you mean 192\.0\.2\.4\?$/,
    ],
    [
      'an address with an invisible character',
      { annotations: { 'lbd.io/addresses': '192.0.2.4\u200b' } },
      'refused address-invalid',
      /the non-ASCII character U\+200B/,
    ],
    [
      'a pool with an invisible character',
      { annotations: { 'lbd.io/pool': 'spare\u200b' } },
      'refused unknown-pool',
      /the non-ASCII character U\+200B/,
    ],
    [
      'an address in an annotation of MetalLB, without compat',
      { annotations: { 'metallb.io/loadBalancerIPs': '192.0.2.4' } },
      'assign 192.0.2.4',
    ],
    ['neither true nor false', { annotations: { 'lbd.io/multi': 'yes' } }, 'refused annotation-misspelt'],
    ['the wrong family', { loadBalancerIp: '2001:db8::1' }, 'refused family-unavailable', /IPv4 only/],
  ];
  for (const [name, change, expected, reason] of cases) {
    it(`allocate() answers ${expected.split(' ').slice(0, 2).join(' ')} when asked for: ${name}`, () => {
      const result = run([...POOLS, EMPTY], [taken, service('a', change)], {
        availabilityOf: blockedOnly('192.0.2.6'),
      });
      const allocation = allocationOf(result, 'a');
      assert.equal(brief(allocation), expected);
      if (reason !== undefined) assert.match(allocation.kind === 'refused' ? allocation.reason : '', reason);
    });
  }

  it('allocate() serves a Service that requests an address before an older one that does not', () => {
    const services = [
      service('any', { createdAt: 0 }),
      service('exact', { createdAt: 5, loadBalancerIp: '192.0.2.0' }),
    ];
    assert.deepEqual(summary(run(POOLS, services)), { exact: 'assign 192.0.2.0', any: 'assign 192.0.2.1' });
  });

  it('allocate() handles annotations that are named like members of every JavaScript object', () => {
    const result = run(POOLS, [service('a', { annotations: Object.create({ 'lbd.io/pool': 'nope' }) })]);
    assert.equal(brief(allocationOf(result, 'a')), 'assign 192.0.2.0');
  });

  it('allocate() moves a Service whose requested address or pool changed, unless the request cannot be met', () => {
    const table: readonly (readonly [ServiceChange, string])[] = [
      [{ loadBalancerIp: '192.0.2.4' }, 'assign 192.0.2.4'],
      [{ annotations: { 'lbd.io/pool': 'spare' } }, 'assign 198.51.100.0'],
      [{ annotations: { 'lbd.io/pool': 'web' } }, 'settled 192.0.2.1'],
      [{ annotations: { 'lbd.io/pool': 'nope' } }, 'settled 192.0.2.1 !unknown-pool'],
      [{ annotations: { 'lbd.io/adresses': '192.0.2.4' } }, 'settled 192.0.2.1 !annotation-misspelt'],
      [{ annotations: { 'lbd.io/weather': 'fine' } }, 'settled 192.0.2.1 !annotation-ignored'],
      [{ annotations: { 'metallb.io/loadBalancerIPs': '192.0.2.1' } }, 'settled 192.0.2.1'],
      [{ loadBalancerIp: '192.0.2.5' }, 'settled 192.0.2.1 !address-taken'],
      [{ loadBalancerIp: '10.9.9.9' }, 'settled 192.0.2.1 !address-not-in-pool'],
      [{ loadBalancerIp: 'rubbish' }, 'settled 192.0.2.1 !address-invalid'],
    ];
    for (const [change, expected] of table) {
      const result = run(POOLS, [taken, service('a', { ...change, status: ['192.0.2.1'] })]);
      assert.equal(brief(allocationOf(result, 'a')), expected, JSON.stringify(change));
    }
  });

  it("allocate() keeps a Service's old VIP until its new one has been probed", () => {
    const moving = service('a', { status: ['192.0.2.1'], loadBalancerIp: '192.0.2.4' });
    const allocation = allocationOf(
      run(POOLS, [moving], { availabilityOf: () => ({ kind: 'unknown' }) }),
      'a',
    );
    assert(allocation.kind === 'probing');
    assert.deepEqual(
      [allocation.addresses, allocation.current, allocation.unprobed],
      [[ip('192.0.2.4')], [ip('192.0.2.1')], [ip('192.0.2.4')]],
    );
  });

  it('allocate() gives neither the old nor the new VIP of a Service to others until its status is written', () => {
    const asked: readonly ServiceChange[] = [
      { loadBalancerIp: '198.51.100.0' },
      { annotations: { 'lbd.io/pool': 'spare' } },
    ];
    for (const change of asked) {
      const inFlight = service('a', { ...change, status: ['198.51.100.0', '192.0.2.0'] });
      const others = [service('b'), service('c', { annotations: { 'lbd.io/pool': 'spare' } })];
      assert.deepEqual(summary(run(POOLS, [inFlight, ...others])), {
        a: 'assign 198.51.100.0',
        b: 'assign 192.0.2.1',
        c: 'assign 198.51.100.1',
      });
    }
  });
});

describe('allocate() on addresses in status', () => {
  it('allocate() keeps a VIP whose pool was removed, whether or not the Service requests that pool', () => {
    const orphan = service('a', { status: ['10.1.1.1'] });
    const named = service('b', { status: ['10.1.1.2'], annotations: { 'lbd.io/pool': 'web' } });
    const result = run(POOLS, [orphan, named]);
    assert.deepEqual(summary(result), { a: 'settled 10.1.1.1', b: 'settled 10.1.1.2' });
    const settled = allocationOf(result, 'a');
    assert(settled.kind === 'settled');
    assert.deepEqual(settled.foreign, ['10.1.1.1']);
    assert.match(settled.explain, /no longer in any pool/);
    assert.deepEqual(summary(run([], [orphan])), { a: 'settled 10.1.1.1' });
  });

  it('allocate() needs no probe result for an address that is already in status', () => {
    const availabilityOf = (address: Ip): AddressAvailability => {
      assert.notEqual(address, '192.0.2.1');
      return { kind: 'unknown' };
    };
    const result = run(POOLS, [service('a', { status: ['192.0.2.1'] })], {
      availabilityOf,
      probeAheadCount: 8,
    });
    assert.deepEqual(summary(result), { a: 'settled 192.0.2.1' });
  });

  it('allocate() replaces addresses that no Service can have, and keeps host names in the same status', () => {
    const rubbish = [
      '',
      'x',
      '127.0.0.1',
      '224.0.0.1',
      '255.255.255.255',
      '::1',
      'fe80::1',
      '192.0.2.1/32',
      '0.0.0.0',
    ];
    for (const text of rubbish) {
      assert.equal(
        brief(allocationOf(run(POOLS, [service('a', { status: [text] })]), 'a')),
        'assign 192.0.2.0',
        text,
      );
      const beside = run(POOLS, [service('a', { status: ['192.0.2.3', text] })]);
      assert.equal(brief(allocationOf(beside, 'a')), 'assign 192.0.2.3', text);
    }
    const named = { ip: undefined, hostname: 'a.example', ipMode: undefined };
    assert.equal(
      brief(allocationOf(run(POOLS, [service('a', { ingress: [named] })]), 'a')),
      'assign 192.0.2.0',
    );
    const both = service('a', { ingress: [named, { ip: '192.0.2.3', hostname: undefined, ipMode: 'VIP' }] });
    const settled = allocationOf(run(POOLS, [both]), 'a');
    assert(settled.kind === 'settled');
    assert.deepEqual(settled.foreign, ['a.example']);
  });

  it('allocate() requests an empty status when it has no replacement for invalid entries', () => {
    const refused = allocationOf(run([], [service('a', { status: ['127.0.0.1'] })]), 'a');
    assert(refused.kind === 'refused');
    assert.deepEqual(refused.stale, ['127.0.0.1']);
  });

  it('allocate() reads a limited number of entries of one status', () => {
    const status = Array.from({ length: 10_000 }, (_, index) => `10.0.${index >> 8}.${index & 255}`);
    const allocation = allocationOf(run([pool('a', ['10.0.0.0/8'])], [service('a', { status })]), 'a');
    assert(allocation.kind === 'assign');
    assert.deepEqual(allocation.addresses, status.slice(0, 16));
  });

  it('allocate() treats all spellings of an address as the same address', () => {
    const upper = service('a', { status: ['2001:DB8:0::1'], ipFamilies: ['IPv6'] });
    assert.deepEqual(summary(run([DUAL], [upper])), { a: 'settled 2001:db8::1' });
  });

  it('allocate() leaves a contested VIP to the older Service and moves the newer one', () => {
    const services = [
      service('young', { createdAt: 2, status: ['192.0.2.1'] }),
      service('old', { createdAt: 1, status: ['192.0.2.1'] }),
      service('middle', { createdAt: 1, uid: 'uid-p', status: ['192.0.2.1'] }),
    ];
    const expected = { old: 'settled 192.0.2.1', middle: 'assign 192.0.2.0', young: 'assign 192.0.2.2' };
    assert.deepEqual(summary(run(POOLS, services)), expected);
    assert.deepEqual(summary(run(POOLS, services.toReversed())), expected);
  });

  it('allocate() replaces the address of a host, but leaves it in status while no other address is free', () => {
    const hostOf = (address: Ip) => (address === '10.0.0.11' ? `${address} is of n1` : undefined);
    const [a, b] = [service('a', { status: ['10.0.0.11'] }), service('b', { status: ['10.0.0.11'] })];
    const result = run([pool('one', ['192.0.2.1/32'])], [a, b], { hostOf });
    assert.deepEqual(summary(result), { a: 'assign 192.0.2.1', b: 'refused pool-exhausted' });
    const [first, second] = [allocationOf(result, 'a'), allocationOf(result, 'b')];
    assert(first.kind === 'assign' && second.kind === 'refused');
    assert.deepEqual(first.current, []);
    assert.deepEqual(second.stale, []);
    assert.deepEqual(
      [first.hostIpReasons, second.hostIpReasons],
      [['10.0.0.11 is of n1'], ['10.0.0.11 is of n1']],
    );
    assert.match(first.explain, /10\.0\.0\.11 is removed from the status: 10\.0\.0\.11 is of n1/);
  });

  it("allocate() restores a Service's former address when its status was overwritten with the address of a host", () => {
    const hostOf = (address: Ip) => (address === '10.0.0.11' ? `${address} is of n1` : undefined);
    const web = service('web', { status: ['10.0.0.11'] });
    const had = (addresses: readonly string[]) => ({
      of: () => ({ service: web.key, uid: web.uid, addresses: addresses as readonly Ip[] }),
    });
    const before = run(POOLS, [web], { hostOf, former: had(['192.0.2.5']) });
    assert.deepEqual(summary(before), { web: 'assign 192.0.2.5' });
    const never = run(POOLS, [web], { hostOf, former: had(['10.0.0.11']) });
    assert.deepEqual(summary(never), { web: 'assign 192.0.2.0' });
  });

  it('allocate() empties the status of the newer Service when no address is left for it', () => {
    const services = [1, 2].map((at) => service(`s${at}`, { createdAt: at, status: ['192.0.2.9'] }));
    const result = run([pool('one', ['192.0.2.9/32'])], services);
    assert.deepEqual(summary(result), { s1: 'settled 192.0.2.9', s2: 'refused pool-exhausted' });
    const refused = allocationOf(result, 's2');
    assert(refused.kind === 'refused');
    assert.deepEqual(refused.stale, ['192.0.2.9']);
  });
});

describe('allocate() on Services that lbd does not serve', () => {
  it('allocate() releases the VIPs of a Service that is no longer a LoadBalancer, but no IPs outside its pools', () => {
    const services = [
      service('gone', { type: 'ClusterIP', status: ['10.1.1.1', '192.0.2.0'] }),
      service('elsewhere', { type: 'ClusterIP', status: ['10.1.1.2'] }),
      service('new'),
    ];
    assert.deepEqual(summary(run(POOLS, services)), { gone: 'release 192.0.2.0', new: 'assign 192.0.2.1' });
    const after = applied(services, run(POOLS, services));
    assert.equal(summary(run(POOLS, after))['gone'], undefined);
  });

  it('allocate() never touches a Service of another class, but counts its addresses as taken', () => {
    const other = service('other', { loadBalancerClass: 'metallb', status: ['192.0.2.0'] });
    const result = run(POOLS, [other, service('new'), service('exact', { loadBalancerIp: '192.0.2.0' })]);
    assert.deepEqual(summary(result), { new: 'assign 192.0.2.1', exact: 'refused address-taken' });
    const refused = allocationOf(result, 'exact');
    assert.match(refused.kind === 'refused' ? refused.reason : '', /default\/other.*"metallb"/);
    assert.equal(result.usage[0]?.allocated, 2);
  });

  it("allocate() keeps an address on lbd's Service when a Service of another class claims it too, and reports that", () => {
    const other = service('other', { createdAt: -1, loadBalancerClass: 'metallb', status: ['192.0.2.0'] });
    const result = run(POOLS, [other, service('ours', { status: ['192.0.2.0'] })]);
    assert.deepEqual(summary(result), { ours: 'settled 192.0.2.0 !address-conflict' });
  });
});

describe('allocate() on families', () => {
  const both: Pick<Service, 'ipFamilies'> = { ipFamilies: ['IPv6', 'IPv4'] };
  type Case = readonly [string, ServiceChange, readonly ReturnType<typeof pool>[], string];
  const prefers: ServiceChange = { ...both, ipFamilyPolicy: 'PreferDualStack' };
  const v4 = pool('v4', ['192.0.2.0/30']);
  const v6 = pool('v6', ['2001:db8:6::/126']);
  const cases: readonly Case[] = [
    ['the first family alone', { ...both, ipFamilyPolicy: 'SingleStack' }, [DUAL], 'assign 2001:db8::'],
    [
      'both of one pool',
      { ...both, ipFamilyPolicy: 'RequireDualStack' },
      [v4, v6, DUAL],
      'assign 2001:db8:: 203.0.113.0',
    ],
    [
      'two pools of one family',
      { ...both, ipFamilyPolicy: 'RequireDualStack' },
      [v4, v6],
      'refused family-unavailable',
    ],
    ['what the first pool has', prefers, [v4, v6], 'assign 192.0.2.0'],
    ['a later pool with both', prefers, [v4, v6, DUAL], 'assign 2001:db8:: 203.0.113.0'],
    [
      'one family, although a pool has both',
      { ...prefers, ipFamilies: ['IPv4'] },
      [v4, DUAL],
      'assign 192.0.2.0',
    ],
    [
      'a VIP from before the pool with both',
      { ...prefers, status: ['192.0.2.3'] },
      [v4, DUAL],
      'settled 192.0.2.3',
    ],
    [
      "the namespace's own pool before one with both",
      prefers,
      [DUAL, pool('own', ['192.0.2.0/30'], true, { namespaces: ['default'] })],
      'assign 192.0.2.0',
    ],
    [
      'the first requested pool before one with both',
      { ...prefers, annotations: { 'lbd.io/pool': `v4,${DUAL.name}` } },
      [DUAL, v4],
      'assign 192.0.2.0',
    ],
    [
      'an earlier pool before the host pool with both',
      prefers,
      [v4, pool('host', ['198.51.100.1/32', '2001:db8:7::1/128'], true, { isOfHost: true })],
      'assign 192.0.2.0',
    ],
    [
      'what the cluster has',
      { ipFamilies: ['IPv4'], ipFamilyPolicy: 'PreferDualStack' },
      [DUAL],
      'assign 203.0.113.0',
    ],
    ['a family of no pool', { ipFamilies: ['IPv6'] }, [v4], 'refused family-unavailable'],
    ['no family at all', { ipFamilies: [] }, [v6, DUAL], 'assign 203.0.113.0'],
    [
      'the one asked for and the other of its pool',
      { ...both, ipFamilyPolicy: 'RequireDualStack', loadBalancerIp: '203.0.113.2' },
      [v6, DUAL],
      'assign 2001:db8:: 203.0.113.2',
    ],
    [
      'single to dual',
      { ...both, ipFamilyPolicy: 'RequireDualStack', status: ['203.0.113.3'] },
      [v6, DUAL],
      'assign 2001:db8:: 203.0.113.3',
    ],
    [
      'single to dual in a pool of one family',
      { ...both, ipFamilyPolicy: 'RequireDualStack', status: ['192.0.2.3'] },
      [v4, v6, DUAL],
      'settled 192.0.2.3 !family-unavailable',
    ],
    [
      'prefer, one had',
      { ...both, ipFamilyPolicy: 'PreferDualStack', status: ['192.0.2.3'] },
      [v4, v6],
      'settled 192.0.2.3',
    ],
    [
      'dual to single',
      { ipFamilies: ['IPv4'], status: ['2001:db8::', '203.0.113.3'] },
      [DUAL],
      'assign 203.0.113.3',
    ],
  ];
  for (const [name, change, pools, expected] of cases) {
    it(`allocate() gives ${expected} for ${name}`, () => {
      assert.equal(brief(allocationOf(run(pools, [service('a', change)]), 'a')), expected);
    });
  }

  it('allocate() takes neither family when a Service needs both and one is exhausted', () => {
    const narrow = [pool('narrow', ['192.0.2.0/30', '2001:db8::/128'])];
    const dual = { ...both, ipFamilyPolicy: 'RequireDualStack' } as const;
    const services = [service('has', { createdAt: 1, ...dual }), service('no', { createdAt: 2, ...dual })];
    const result = run(narrow, services);
    assert.deepEqual(summary(result), { has: 'assign 2001:db8:: 192.0.2.0', no: 'refused pool-exhausted' });
    assert.equal(result.usage[0]?.allocated, 2);
    const refused = allocationOf(result, 'no');
    assert.match(refused.kind === 'refused' ? refused.reason : '', /has no free IPv6 address/);
  });
});

/** The addresses to probe by ARP or neighbour discovery, and how soon. */
function wanted({ probeAhead }: AllocationResult): readonly string[] {
  return probeAhead.map(({ ip, urgency }) => `${urgency} ${ip}`);
}

describe('allocate() and address probes', () => {
  it('allocate() marks an address without a probe result as probing, and probes it first', () => {
    const availabilityOf = (address: Ip): AddressAvailability => ({
      kind: address === '192.0.2.1' ? 'unknown' : 'usable',
    });
    const services = [service('a', { createdAt: 1 }), service('b', { createdAt: 2 })];
    const result = run([WEB], services, { availabilityOf, probeAheadCount: 2 });
    assert.deepEqual(summary(result), { a: 'assign 192.0.2.0', b: 'probing 192.0.2.1' });
    assert.deepEqual(wanted(result), ['now 192.0.2.1', 'next 192.0.2.2', 'later 192.0.2.3']);
  });

  it('allocate() requests probes of the next addresses of each pool and family, and of blocked ones again', () => {
    const result = run([WEB, SPARE, DUAL], [service('a', { status: ['192.0.2.0'] })], {
      probeAheadCount: 2,
      availabilityOf: blockedOnly('192.0.2.1', '198.51.100.3'),
    });
    assert.deepEqual(wanted(result), [
      ...['next 192.0.2.2', 'next 198.51.100.0', 'next 203.0.113.0', 'next 2001:db8::'],
      ...['later 192.0.2.3', 'later 198.51.100.1', 'later 203.0.113.1', 'later 2001:db8::1'],
      'later 192.0.2.1',
    ]);
    assert.deepEqual(result.usage[0]?.blocked, [
      { ip: '192.0.2.1', reason: '02:00:00:00:00:01 answers for it' },
    ]);
  });

  it('allocate() limits the number of addresses to probe', () => {
    const result = run([pool('big', ['10.0.0.0/8', '2001:db8::/32'])], [], { probeAheadCount: 10_000 });
    assert.equal(result.probeAhead.length, MAX_PROBE_AHEAD);
    assert.equal(new Set(result.probeAhead.map(({ ip }) => ip)).size, MAX_PROBE_AHEAD);
  });

  it('allocate() stops searching a giant pool whose addresses are all blocked, and reports that', () => {
    let asked = 0;
    const availabilityOf = (): AddressAvailability => {
      asked += 1;
      return { kind: 'blocked', reason: 'the fabric answers for all' };
    };
    const services = Array.from({ length: 100 }, (_, index) => service(`s${index}`));
    const result = run([pool('big', ['10.0.0.0/8'])], services, { availabilityOf, probeAheadCount: 16 });
    assert.equal(asked, MAX_BLOCKED_SKIPS);
    assert.equal(result.usage[0]?.blocked.length, MAX_LISTED_BLOCKED);
    const refused = allocationOf(result, 's1');
    assert(refused.kind === 'refused' && refused.code === 'pool-exhausted');
    assert.match(refused.reason, /4096 lowest others are blocked, such as 10\.0\.0\.0: the fabric answers/);
  });
});

describe('allocate() at scale', () => {
  it('allocate() counts a giant v6 pool exactly and never enumerates it', () => {
    const giant = [pool('giant', ['2001:db8::/32', 'fd00::-fd00::ffff:ffff:ffff:ffff'])];
    const top = service('top', { status: ['2001:db8:ffff:ffff:ffff:ffff:ffff:ffff'], ipFamilies: ['IPv6'] });
    const services = [top, service('a', { ipFamilies: ['IPv6'] })];
    const result = run(giant, services, { probeAheadCount: 4 });
    assert.deepEqual(summary(result), {
      top: 'settled 2001:db8:ffff:ffff:ffff:ffff:ffff:ffff',
      a: 'assign 2001:db8::',
    });
    assert.equal(result.usage[0]?.size, (2n ** 96n + 2n ** 64n).toString());
    assert.equal(result.usage[0]?.allocated, 2);
  });

  it('allocate() serves 3,000 new Services of one pool, whatever the order in which their statuses are written', () => {
    const pools = [pool('a', ['10.0.0.0/8'])];
    const services = Array.from({ length: 3_000 }, (_, index) => service(`s${index}`, { createdAt: index }));
    const after = applied(services, run(pools, services));
    for (const order of [after, after.toReversed()]) {
      const result = run(pools, [...order, service('next')], { probeAheadCount: 1 });
      assert.equal(brief(allocationOf(result, 'next')), 'assign 10.0.11.184');
      assert.equal(result.usage[0]?.allocated, 3_001);
      assert.deepEqual(wanted(result), ['next 10.0.11.185']);
    }
  });
});

describe('prepareAllocation()', () => {
  it('reads Services in time slices, without changing the result of allocate()', () => {
    const services = Array.from({ length: 5 }, (_, index) => service(`s${index}`, { createdAt: index }));
    const pools = [pool('web', ['192.0.2.0/29'])];
    const input = { pools, services, loadBalancerClass: undefined };
    const slices = [2, 2, 2].map((reads) => prepareAllocation(input, () => reads-- === 0));
    assert.deepEqual(slices, [false, false, true]);
    assert.deepEqual(summary(run(pools, services)), summary(run([pool('web', ['192.0.2.0/29'])], services)));
  });

  it('reads the Services again when the configuration changes', () => {
    const services = ['a', 'b', 'c'].map((name) => service(name, { loadBalancerClass: 'example.com/lb' }));
    const pools = [WEB];
    assert.equal(
      prepareAllocation({ pools, services, loadBalancerClass: undefined }, () => false),
      true,
    );
    let reads = 1;
    const loadBalancerClass = 'example.com/lb';
    assert.equal(
      prepareAllocation({ pools, services, loadBalancerClass }, () => reads-- === 0),
      false,
    );
    const result = run(pools, services, { loadBalancerClass });
    assert.deepEqual(Object.keys(summary(result)), ['a', 'b', 'c']);
  });
});

it('checks the spelling of an annotation on 1,000 Services once, and never for other classes', (t) => {
  const [ours, others] = ['colour-of-ours', 'colour-of-others'];
  const services = Array.from({ length: 1_000 }, (_, index) => [
    service(`a${index}`, { annotations: { [`lbd.io/${ours}`]: 'blue' } }),
    service(`b${index}`, {
      annotations: { [`lbd.io/${others}`]: 'blue' },
      loadBalancerClass: 'example.com/lb',
    }),
  ]).flat();
  // A check searches three times: among all projects' words, the names with the same initial, and all names. Each search folds the text first.
  const { mock } = t.mock.method(String.prototype, 'replaceAll');
  run([pool('web', ['10.0.0.0/16'])], services);
  const comparisonsOf = (name: string) => mock.calls.filter((call) => String(call.this) === name).length;
  assert.deepEqual([ours, others].map(comparisonsOf), [3, 0]);
});

describe('a refused Service that removes an IP family', () => {
  for (const annotations of [
    { 'lbd.io/pool': 'unknown' },
    { 'lbd.io/addresses': '192.0.2.2' },
    { 'lbd.io/addresses': '192.0.2.1,2001:db8::1' },
  ])
    it(`loses only the VIP of that family, with ${JSON.stringify(annotations)}`, () => {
      const services = [
        service('web', { annotations, status: ['192.0.2.1', '2001:db8::1'] }),
        service('other', { status: ['192.0.2.2'] }),
      ];
      const { allocations } = run([pool('lan', ['192.0.2.0/29', '2001:db8::/126'])], services);
      const web = allocations.find((each) => each.service === 'default/web');
      assert.ok(web?.kind === 'assign' && web.unmet !== undefined);
      assert.deepEqual(web.addresses, ['192.0.2.1']);
    });
});
