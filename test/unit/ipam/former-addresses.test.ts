import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { PoolConfig } from '../../../src/config/types.ts';
import {
  FormerAddresses,
  MAX_FORMER_ENTRIES,
  MIN_DELETED_ENTRIES,
  NEW_ENTRIES_PER_SEARCH,
} from '../../../src/ipam/former-addresses.ts';
import { compilePools } from '../../../src/ipam/pools.ts';
import type { AddressAvailability } from '../../../src/ipam/types.ts';
import { ALLOCATED, type Service, type ServiceKey } from '../../../src/kube/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { instant } from '../../../src/lib/time.ts';
import { allocationOf, brief, ip, pool, run, type ServiceChange, service, summary } from './fixtures.ts';

const X = '192.0.2.5';
const POOLS = [
  pool('web', ['192.0.2.0/29']),
  pool('spare', ['198.51.100.0/30'], false),
  pool('v6', ['2001:db8::/126']),
];

/** The record of a host that has seen these snapshots of the Services, one after the other. */
function seen(...snapshots: readonly (readonly Service[])[]): FormerAddresses {
  const former = new FormerAddresses();
  for (const services of snapshots) see(former, services);
  return former;
}

function see(former: FormerAddresses, services: readonly Service[], pools = POOLS, now = instant(0)): void {
  const { allocations } = run(pools, services, { former });
  former.learn(allocations, new Map(services.map((each) => [each.key, each])), now);
  former.forgetSurplus(compilePools(pools));
}

function had(former: FormerAddresses, name: string): readonly Ip[] | undefined {
  return former.of(`default/${name}` as ServiceKey)?.addresses;
}

type Case = {
  readonly what: string;
  /** The Service's current state. By default its status is empty. */
  readonly now: ServiceChange;
  /** Snapshots between the one with X in the status and the current one. */
  readonly meanwhile?: ServiceChange;
  readonly others?: readonly Service[];
  readonly pools?: readonly PoolConfig[];
  readonly blocked?: readonly string[];
  readonly ofHosts?: readonly string[];
  /** Undefined when lbd does nothing for the Service. */
  readonly expected: string | undefined;
  /** Whether hosts keep X until the status is written. */
  readonly keeps: boolean;
};

const OTHER_ADDRESS = { 'lbd.io/addresses': '192.0.2.6' };
const REPLACED = { uid: 'another' };

// prettier-ignore
const CASES: readonly Case[] = [
  { what: 'is as it was', now: {}, expected: `assign ${X}`, keeps: true },
  {
    what: 'is as it was, and X is in no pool any more',
    now: {},
    pools: POOLS.slice(1),
    expected: `assign ${X}`,
    keeps: true,
  },
  {
    what: 'is as it was, and another status says X',
    now: {},
    others: [service('b', { status: [X] })],
    expected: 'assign 192.0.2.0',
    keeps: false,
  },
  {
    what: 'names an address of a host in its status',
    now: { status: ['10.0.0.11'] },
    ofHosts: ['10.0.0.11'],
    expected: `assign ${X}`,
    keeps: true,
  },
  {
    what: 'is as it was, and a host has X now',
    now: {},
    ofHosts: [X],
    expected: 'assign 192.0.2.0',
    keeps: false,
  },
  {
    what: 'asks for another address',
    now: { annotations: OTHER_ADDRESS },
    expected: 'assign 192.0.2.6',
    keeps: true,
  },
  {
    what: 'asks for another address by spec.loadBalancerIP',
    now: { loadBalancerIp: '192.0.2.6' },
    expected: 'assign 192.0.2.6',
    keeps: true,
  },
  {
    what: 'asks for another address that is taken',
    now: { annotations: OTHER_ADDRESS },
    others: [service('b', { status: ['192.0.2.6'] })],
    expected: `assign ${X} !address-taken`,
    keeps: true,
  },
  {
    what: 'names another pool',
    now: { annotations: { 'lbd.io/pool': 'spare' } },
    expected: 'assign 198.51.100.0',
    keeps: true,
  },
  { what: 'asks for IPv6 alone', now: { ipFamilies: ['IPv6'] }, expected: 'assign 2001:db8::', keeps: true },
  { what: 'is being deleted', now: { deleting: true }, expected: undefined, keeps: false },
  { what: 'is no LoadBalancer any more', now: { type: 'ClusterIP' }, expected: undefined, keeps: false },
  {
    what: 'is for another controller',
    now: { loadBalancerClass: 'other' },
    expected: undefined,
    keeps: false,
  },
  {
    what: 'was no LoadBalancer for a while',
    now: {},
    meanwhile: { type: 'ClusterIP' },
    expected: `assign ${X}`,
    keeps: false,
  },
  {
    what: 'was for another controller for a while',
    now: {},
    meanwhile: { loadBalancerClass: 'other' },
    expected: `assign ${X}`,
    keeps: false,
  },
  { what: 'is a new one of the same name', now: REPLACED, expected: `assign ${X}`, keeps: false },
  {
    what: 'is a new one, and somebody answers for X',
    now: REPLACED,
    blocked: [X],
    expected: 'assign 192.0.2.0',
    keeps: false,
  },
  {
    what: 'is a new one, and another status says X',
    now: REPLACED,
    others: [service('b', { status: [X] })],
    expected: 'assign 192.0.2.0',
    keeps: false,
  },
  {
    what: 'is a new one, and another Service asks for X',
    now: REPLACED,
    others: [service('b', { loadBalancerIp: X, createdAt: 9 })],
    expected: 'assign 192.0.2.0',
    keeps: false,
  },
  {
    what: 'is a new one that asks for another address',
    now: { ...REPLACED, annotations: OTHER_ADDRESS },
    expected: 'assign 192.0.2.6',
    keeps: false,
  },
  {
    what: 'is a new one that names another pool',
    now: { ...REPLACED, annotations: { 'lbd.io/pool': 'spare' } },
    expected: 'assign 198.51.100.0',
    keeps: false,
  },
  {
    what: 'is a new one, and X is in a pool only for those that name it',
    now: REPLACED,
    pools: [pool('all', ['192.0.2.0/30']), pool('x', [`${X}/32`], false)],
    expected: 'assign 192.0.2.0',
    keeps: false,
  },
  {
    what: 'is a new one, and X is in the last of several pools',
    now: REPLACED,
    pools: [pool('all', ['192.0.2.0/30']), pool('x', [`${X}/32`])],
    expected: `assign ${X}`,
    keeps: false,
  },
];

describe('a Service that had X and has no valid address in its status', () => {
  for (const { what, now, meanwhile, expected, keeps, ...rest } of CASES) {
    const { others = [], pools = POOLS, blocked = [], ofHosts = [] } = rest;
    it(`${what}: ${expected ?? 'nothing'}`, () => {
      const former = seen([service('web', { status: [X] })]);
      if (meanwhile !== undefined) see(former, [service('web', meanwhile)]);
      const availabilityOf = (ip: Ip): AddressAvailability =>
        [...blocked, ...ofHosts].includes(ip) ? { kind: 'blocked', reason: 'busy' } : { kind: 'usable' };
      const hostOf = (ip: Ip) => (ofHosts.includes(ip) ? 'a host has it' : undefined);
      const result = run(pools, [service('web', now), ...others], { former, availabilityOf, hostOf });
      if (expected === undefined) {
        assert.deepEqual(result.allocations, []);
        return;
      }
      const allocation = allocationOf(result, 'web');
      assert.equal(brief(allocation), expected);
      assert(allocation.kind === 'assign');
      assert.deepEqual(allocation.current, keeps ? [X] : []);
      assert.equal(allocation.isRestored, keeps && allocation.addresses.includes(ip(X)) ? true : undefined);
    });
  }

  it('gets X back at once while another address for it is being probed', () => {
    const pools = [pool('web', ['192.0.2.0/29', '2001:db8::/126'])];
    const availabilityOf = (): AddressAvailability => ({ kind: 'unknown' });
    const dual = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' } as const;
    for (const change of [dual, { ipFamilies: ['IPv6'] } as const, { annotations: OTHER_ADDRESS }]) {
      const former = seen([service('web', { status: [X] })]);
      const emptied = run(pools, [service('web', change)], { former, availabilityOf });
      assert.deepEqual(summary(emptied), { web: `assign ${X}` });
      const next = run(pools, [service('web', { ...change, status: [X] })], { former, availabilityOf });
      assert.equal(allocationOf(next, 'web').kind, 'probing');
    }
  });

  it('gets its former address back before other Services choose, even older ones', () => {
    const former = seen([service('web', { status: ['192.0.2.0'] })]);
    const services = [service('old', { createdAt: -1 }), service('web')];
    assert.deepEqual(summary(run(POOLS, services, { former })), {
      web: 'assign 192.0.2.0',
      old: 'assign 192.0.2.1',
    });
  });

  it('gets both of its addresses back, and Services that shared an address share it again', () => {
    const key = { annotations: { 'lbd.io/sharing-key': 'k' } };
    const dual = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' } as const;
    const [tcp, udp] = ['TCP', 'UDP'].map((protocol) => ({
      ...key,
      ...dual,
      ports: [{ protocol, port: 53 }],
    }));
    const pools = [pool('dual', ['192.0.2.0/29', '2001:db8::/126'])];
    const status = [X, '2001:db8::2'];
    const former = new FormerAddresses();
    see(former, [service('tcp', { ...tcp, status }), service('udp', { ...udp, status })], pools);
    const expected = { tcp: `assign ${status.join(' ')}`, udp: `assign ${status.join(' ')}` };
    const emptied = [service('tcp', tcp), service('udp', udp)];
    assert.deepEqual(summary(run(pools, emptied, { former })), expected);
    const replaced = emptied.map((each) => ({ ...each, uid: `new-${each.name}` }));
    assert.deepEqual(summary(run(pools, replaced, { former })), expected);
  });
});

describe('FormerAddresses', () => {
  it('remembers only the last Service that had an address', () => {
    const former = seen([service('a', { status: [X] })], [], [service('b', { status: [X] })], []);
    assert.equal(had(former, 'a'), undefined);
    assert.deepEqual(had(former, 'b'), [X]);
  });

  it('ignores an address that is still being written', () => {
    const web = service('web');
    const former = new FormerAddresses();
    const { allocations } = run(POOLS, [
      { ...web, ingress: [{ ip: X, hostname: undefined, ipMode: 'VIP' }] },
    ]);
    former.learn(allocations, new Map([[web.key, web]]));
    assert.equal(had(former, 'web'), undefined);
  });

  it('distinguishes a changed Service from a deleted one, at any position in the list', () => {
    const names = ['a', 'b', 'c', 'd', 'e'];
    const all = names.map((name, index) => service(name, { status: [`192.0.2.${index}`] }));
    const changed = all.map((each) => (each.name === 'b' ? { ...each, ingress: [] } : each));
    const former = seen(all, changed, changed.toSpliced(2, 2), changed.toSpliced(2, 2));
    const own = names.filter((name) => former.of(`default/${name}` as ServiceKey)?.uid === `uid-${name}`);
    assert.deepEqual(own, ['a', 'b', 'e']);
  });

  it('remembers the newest entries, and counts only changes', () => {
    const many = Array.from({ length: MAX_FORMER_ENTRIES + 1 }, (_, index) =>
      service(`s${index}`, { status: [`10.${index >> 16}.${(index >> 8) & 255}.${index & 255}`] }),
    );
    const former = seen(many);
    assert.equal([...former.all()].length, MAX_FORMER_ENTRIES);
    assert.equal(had(former, 's0'), undefined);
    const { generation } = former;
    see(former, many);
    see(former, many.slice(0, -1));
    assert.equal(former.generation, generation + 1);
    const again = new FormerAddresses([...former.all()]);
    assert.deepEqual(had(again, 's7'), ['10.0.0.7']);
    assert.equal(again.generation, 0);
  });

  it('forgets that a Service had an address that an older one keeps', () => {
    const shared = { annotations: { 'lbd.io/sharing-key': 'k' }, status: [X] };
    const older = service('older', { ...shared, createdAt: -1 });
    const younger = service('younger', { ...shared, ports: [{ protocol: 'TCP', port: 443 }] });
    const alone = { ...younger, annotations: {}, loadBalancerIp: X };
    const former = seen([older, younger], [older, alone], [older, { ...alone, ingress: [] }]);
    const emptied = [
      { ...older, ingress: [] },
      { ...alone, ingress: [] },
    ];
    assert.deepEqual(summary(run(POOLS, emptied, { former })), {
      older: `assign ${X}`,
      younger: 'refused address-taken',
    });
  });

  it('does not restore a VIP that lbd itself removed from the Service', () => {
    const held = service('web', { status: [X], createdAt: 1 });
    const former = seen([held]);
    const refusal = { status: 'False', reason: 'PoolExhausted', message: '' } as const;
    const emptied = { ...held, ingress: [] };
    const refused = { ...emptied, conditions: { [ALLOCATED]: refusal } };
    const current = [emptied, refused].map((each) => {
      const allocation = allocationOf(run(POOLS, [each], { former }), 'web');
      return 'current' in allocation ? allocation.current : undefined;
    });
    assert.deepEqual(current, [[X], []]);
  });

  it('records which Service released a VIP and when, however the Service disappeared', () => {
    const [held, others] = [service('web', { status: [X] }), service('other', { status: ['192.0.2.1'] })];
    const ends: readonly (readonly [string, readonly Service[]])[] = [
      ['deleted', []],
      ['no LoadBalancer any more', [{ ...held, type: 'ClusterIP' }]],
      ['for another controller', [{ ...held, loadBalancerClass: 'other' }]],
      ['replaced', [{ ...held, uid: 'new', ingress: [] }]],
    ];
    for (const [what, after] of ends) {
      const former = new FormerAddresses();
      const at = (ms: number, services: readonly Service[]) =>
        see(former, [others, ...services], POOLS, instant(ms));
      at(1_000, [held]);
      assert.equal(
        former.releaseOf(ip(X), instant(1_000), () => true),
        undefined,
        what,
      );
      at(2_000, after);
      at(3_000, after);
      at(4_000, []);
      assert.deepEqual(
        former.releaseOf(ip(X), instant(5_000), () => true),
        { services: [held.key], agoMs: 3_000 },
        what,
      );
      at(6_000, [service('next', { status: [X] })]);
      assert.equal(
        former.releaseOf(ip(X), instant(6_000), () => true),
        undefined,
        what,
      );
    }
  });

  it('treats a VIP as released until a new Service of the same name gets another one', () => {
    const former = new FormerAddresses();
    const agoMs = (ms: number, services: readonly Service[]) => {
      see(former, services, POOLS, instant(ms));
      return former.releaseOf(ip(X), instant(ms), () => true)?.agoMs;
    };
    assert.equal(agoMs(1_000, [service('web', { status: [X] })]), undefined);
    assert.equal(agoMs(2_000, []), 0);
    const back = { uid: 'new', annotations: { 'lbd.io/addresses': '192.0.2.3' } };
    assert.equal(agoMs(3_000, [service('web', back)]), 1_000);
    assert.equal(agoMs(4_000, [service('web', { ...back, status: ['192.0.2.3'] })]), undefined);
  });

  it('treats a Service that was deleted while lbd was stopped as released at startup', () => {
    const before = seen([service('web', { status: [X] }), service('dns', { status: ['192.0.2.1'] })]);
    const former = new FormerAddresses([...before.all()]);
    see(former, [service('dns', { status: ['192.0.2.1'] })], POOLS, instant(500));
    assert.deepEqual(
      former.releaseOf(ip(X), instant(700), () => true),
      { services: ['default/web'], agoMs: 200 },
    );
    assert.equal(
      former.releaseOf(ip('192.0.2.1'), instant(700), () => true),
      undefined,
    );
  });
});

describe('a Service that requests a pool', () => {
  const whole = [pool('web', ['192.0.2.0/29']), pool('spare', ['198.51.100.0/30'])];
  /** The upper half of `web` is in another pool now. */
  const split = [pool('web', ['192.0.2.0/30']), pool('new', ['192.0.2.4/30']), ...whole.slice(1)];
  const web = service('web', { status: [X], annotations: { 'lbd.io/pool': 'web' } });
  const plain = { ...web, annotations: {} };

  /** Allocates as the daemon does, and records the result. */
  function next(former: FormerAddresses, one: Service, pools: readonly PoolConfig[]): string | undefined {
    const { allocations } = run(pools, [one], {
      former,
      wantsOtherPool: (each) => former.wantsOtherPool(each),
    });
    former.learn(allocations, new Map([[one.key, one]]));
    return allocations.map(brief)[0];
  }

  it('keeps a VIP that is moved to another pool, and gets a new one when it requests other pools', () => {
    const former = new FormerAddresses();
    for (const pools of [whole, split, whole, split]) assert.equal(next(former, web, pools), `settled ${X}`);
    const again = new FormerAddresses([...former.all()]);
    assert.equal(next(again, web, split), `settled ${X}`, 'after a restart');
    const asks = (names: string) => ({ ...web, annotations: { 'lbd.io/pool': names } });
    assert.equal(next(again, asks('spare, new'), split), `settled ${X}`);
    assert.equal(next(again, asks('spare'), split), 'assign 198.51.100.0');
    assert.equal(next(again, asks('spare'), split), 'assign 198.51.100.0', 'until the status is written');
  });

  it('gets a new VIP if it requested no pool before, even if lbd was stopped meanwhile', () => {
    const former = new FormerAddresses();
    assert.equal(next(former, plain, split), `settled ${X}`);
    assert.equal(next(new FormerAddresses([...former.all()]), web, split), 'assign 192.0.2.0');
  });

  it('gets a new VIP if it requests another pool between an allocation and its recording', () => {
    const former = new FormerAddresses();
    const asks = { ...web, annotations: { 'lbd.io/pool': 'spare' } };
    former.learn(run(whole, [plain]).allocations, new Map([[asks.key, asks]]));
    assert.equal(next(former, asks, whole), 'assign 198.51.100.0');
  });

  it('keeps waiting while the requested pool is full', () => {
    const former = new FormerAddresses();
    next(former, plain, split);
    const full = [pool('web', ['192.0.2.0'], true, { avoidBuggyIps: true }), ...split.slice(1)];
    assert.equal(next(former, web, full), `settled ${X} !pool-exhausted`);
    assert.equal(next(former, web, split), 'assign 192.0.2.0');
  });

  it('keeps its VIP if its former request is unknown, until it requests another pool', () => {
    const former = new FormerAddresses();
    assert.equal(next(former, web, split), `settled ${X}`);
    const asks = { ...web, annotations: { 'lbd.io/pool': 'spare' } };
    assert.equal(next(former, asks, split), 'assign 198.51.100.0');
  });
});

describe('FormerAddresses while Services come and go', () => {
  const KEEP_MS = 3_600_000;
  const CHURN_POOLS = [
    pool('open', ['10.0.0.0/16']),
    pool('kept', ['10.1.0.0/16'], true, { keepReleasedMs: KEEP_MS }),
  ];
  const numbered = (from: number, count: number, namespace = 'default', network = '10.0') =>
    Array.from({ length: count }, (_, offset) => {
      const index = from + offset;
      return service(`s${index}`, { namespace, status: [`${network}.${index >> 8}.${index & 255}`] });
    });
  const knows = (former: FormerAddresses, services: readonly Service[]) =>
    services.filter(({ key }) => former.of(key) !== undefined).length;

  /** Replaces a batch of Services 40 times, a second apart. */
  function churn(former: FormerAddresses, lasting: readonly Service[], fromMs = 0, from = 10_000): void {
    for (let round = 1; round <= 40; round++) {
      const batch = numbered(from + round * NEW_ENTRIES_PER_SEARCH, NEW_ENTRIES_PER_SEARCH);
      see(former, [...lasting, ...batch], CHURN_POOLS, instant(fromMs + round * 1_000));
    }
  }

  for (const lastingCount of [10, 2 * MIN_DELETED_ENTRIES])
    it(`keeps ${lastingCount} existing Services, and a bounded number of the last deleted ones`, () => {
      const lasting = numbered(0, lastingCount);
      const former = new FormerAddresses();
      churn(former, lasting);
      const inUse = lastingCount + NEW_ENTRIES_PER_SEARCH;
      assert.equal([...former.all()].length, inUse + Math.max(inUse, MIN_DELETED_ENTRIES));
      assert.equal(knows(former, lasting), lastingCount);
      assert.deepEqual([had(former, 's10100'), had(former, 's13900')], [undefined, ['10.0.54.76']]);
    });

  it('forgets no existing Service to make room for deleted ones', () => {
    const lasting = numbered(0, 9_000);
    const former = new FormerAddresses();
    churn(former, lasting);
    assert.equal(knows(former, lasting), lasting.length);
  });

  it('keeps the Services that keep_released needs, and the few of another namespace', () => {
    const [kept, other] = [numbered(0, 1_500, 'default', '10.1'), numbered(0, 50, 'shop')];
    const former = new FormerAddresses();
    see(former, [...kept, ...other], CHURN_POOLS);
    churn(former, []);
    assert.deepEqual([knows(former, kept), knows(former, other)], [1_500, 50]);
    churn(former, [], KEEP_MS, 20_000);
    assert.deepEqual([knows(former, kept), knows(former, other)], [0, 50]);
  });

  it('keeps all Services that are deleted together, also through a restart and their restoration', () => {
    const all = numbered(0, 3 * MIN_DELETED_ENTRIES);
    const before = new FormerAddresses();
    for (const services of [all, []]) see(before, services, CHURN_POOLS);
    const former = new FormerAddresses([...before.all()]);
    for (const count of [0, 500, 1_000]) see(former, all.slice(0, count), CHURN_POOLS);
    assert.equal(knows(former, all), all.length);
  });
});
