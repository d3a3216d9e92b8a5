import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { PoolRules } from '../../../src/config/types.ts';
import {
  allocationOf,
  applied,
  ip,
  pool,
  range,
  run,
  type ServiceChange,
  service,
  summary,
} from './fixtures.ts';

const RACKS = ['198.51.100.0/30', '192.0.2.0/30', '2001:db8:1::/64', '2001:db8:2::/64'];
const DUAL = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' } as const;

function racks(rules: PoolRules = { multi: true }, addresses: readonly string[] = RACKS) {
  return pool('racks', addresses, true, rules);
}

const annotated = (value: string, change: ServiceChange = {}) => ({
  ...change,
  annotations: { ...change.annotations, 'lbd.io/multi': value },
});

describe('allocate() in a pool with multi', () => {
  const busy = { status: ['198.51.100.0', '198.51.100.1', '198.51.100.2', '198.51.100.3'], createdAt: -1 };
  type Case = readonly [what: string, change: ServiceChange, expected: string];
  const cases: readonly Case[] = [
    ['gives an address of each entry of the family', {}, 'assign 198.51.100.0 192.0.2.0'],
    [
      'gives one of each entry of both families',
      DUAL,
      'assign 198.51.100.0 192.0.2.0 2001:db8:1:: 2001:db8:2::',
    ],
    ['gives only one where the Service says so', annotated('false'), 'assign 192.0.2.0'],
    ['does not mind capital letters', annotated('False'), 'assign 192.0.2.0'],
    ['gives only what the Service names', { loadBalancerIp: '192.0.2.3' }, 'assign 192.0.2.3'],
    ['keeps an address and adds the others', { status: ['192.0.2.2'] }, 'assign 192.0.2.2 198.51.100.0'],
    [
      'adds none where the Service says so',
      annotated('false', { status: ['192.0.2.2'] }),
      'settled 192.0.2.2',
    ],
    [
      'takes none away',
      annotated('false', { status: ['192.0.2.2', '198.51.100.2'] }),
      'settled 192.0.2.2 198.51.100.2',
    ],
    ['adds nothing to an address of no pool', { status: ['10.0.0.1'] }, 'settled 10.0.0.1'],
  ];
  for (const [what, change, expected] of cases) {
    it(`allocate() ${what}`, () => {
      assert.deepEqual(summary(run([racks()], [service('a', change)])), { a: expected });
    });
  }

  it('allocate() assigns one VIP per entry of any pool to a Service that requests multi, at most 16', () => {
    const asks = service('a', annotated('true'));
    assert.deepEqual(summary(run([racks({})], [asks])), { a: 'assign 198.51.100.0 192.0.2.0' });
    const many = Array.from({ length: 20 }, (_, third) => `10.0.${third}.0/24`);
    const result = run([racks({}, many)], [asks]);
    const first = many.slice(0, 16).map((text) => text.replace('/24', ''));
    assert.deepEqual(summary(result), { a: `assign ${first.join(' ')}` });
    assert.deepEqual(summary(run([racks({}, many)], applied([asks], result))), {
      a: `settled ${first.join(' ')}`,
    });
  });

  it('allocate() warns when an entry is full, assigns the other VIPs, and adds the missing one later', () => {
    const services = [service('busy', annotated('false', busy)), service('a')];
    const result = run([racks()], services);
    assert.deepEqual(summary(result), {
      busy: 'settled 198.51.100.0 198.51.100.1 198.51.100.2 198.51.100.3',
      a: 'assign 192.0.2.0 !pool-exhausted',
    });
    const given = allocationOf(result, 'a');
    assert(given.kind === 'assign');
    assert.equal(
      given.unmet?.reason,
      'the Service should also have a VIP from 198.51.100.0/30 of pool "racks" (multi), but no address is free there',
    );
    const [, after] = applied(services, result);
    assert(after !== undefined);
    assert.deepEqual(
      summary(run([racks()], [service('busy', busy), after]))['a'],
      'settled 192.0.2.0 !pool-exhausted',
    );
    assert.deepEqual(summary(run([racks()], [after])), { a: 'assign 192.0.2.0 198.51.100.0' });
    const full = [service('b', { createdAt: 1 }), service('busy', annotated('false', busy))];
    const refused = run([racks({ multi: true }, ['198.51.100.0/30'])], full);
    assert.deepEqual(summary(refused)['b'], 'refused pool-exhausted');
  });

  it('allocate() changes no VIP when entries are added, removed or excluded, or multi is turned off', () => {
    const has = service('a', { status: ['192.0.2.2', '198.51.100.2'] });
    const settled = { a: 'settled 192.0.2.2 198.51.100.2' };
    assert.deepEqual(summary(run([racks({})], [has])), settled);
    assert.deepEqual(summary(run([racks({ multi: true }, RACKS.slice(0, 1))], [has])), settled);
    const exclude = [range('192.0.2.0/30')];
    assert.deepEqual(summary(run([racks({ multi: true, exclude })], [has])), settled);
    assert.deepEqual(summary(run([racks({ multi: true, exclude })], [service('b')])), {
      b: 'assign 198.51.100.0',
    });
    const more = racks({ multi: true }, [...RACKS, '203.0.113.0/30']);
    assert.deepEqual(summary(run([more], [has])), { a: 'assign 192.0.2.2 198.51.100.2 203.0.113.0' });
  });

  it('allocate() gives a Service its reserved addresses and no others', () => {
    const reserve = { 'default/a': [ip('192.0.2.3')] };
    const pools = [racks({ multi: true, reserve })];
    const result = run(pools, [service('a')]);
    assert.deepEqual(summary(result), { a: 'assign 192.0.2.3' });
    assert.deepEqual(summary(run(pools, applied([service('a')], result))), { a: 'settled 192.0.2.3' });
  });

  it('allocate() lets Services share all their addresses', () => {
    const shares = (port: number) => ({
      annotations: { 'lbd.io/sharing-key': 'k' },
      ports: [{ protocol: 'TCP', port }],
      createdAt: port,
    });
    const all = 'assign 198.51.100.0 192.0.2.0';
    const services = [service('a', shares(1)), service('b', shares(2))];
    assert.deepEqual(summary(run([racks()], services)), { a: all, b: all });
  });

  it('allocate() counts each address for max_per_namespace', () => {
    const services = [service('a'), service('b', { createdAt: 1 }), service('c', { createdAt: 2 })];
    assert.deepEqual(summary(run([racks({ multi: true, maxPerNamespace: 3 })], services)), {
      a: 'assign 198.51.100.0 192.0.2.0',
      b: 'assign 198.51.100.1 !quota-reached',
      c: 'refused quota-reached',
    });
  });

  it('allocate() gives a new Service all its former addresses, and probes ahead in each entry', () => {
    const former = {
      of: () => ({
        service: service('a').key,
        uid: undefined,
        addresses: [ip('192.0.2.1'), ip('198.51.100.2')],
      }),
    };
    assert.deepEqual(summary(run([racks()], [service('a')], { former })), {
      a: 'assign 198.51.100.2 192.0.2.1',
    });
    const { probeAhead } = run([racks()], [], { probeAheadCount: 1 });
    assert.deepEqual(
      probeAhead.map((each) => `${each.urgency} ${each.ip}`),
      ['next 198.51.100.0', 'next 192.0.2.0', 'next 2001:db8:1::', 'next 2001:db8:2::'],
    );
  });
});

describe('allocate() in a pool with order = "balanced"', () => {
  const services = (count: number) =>
    Array.from({ length: count }, (_, index) => service(`s${index}`, { createdAt: index }));

  it('allocate() uses the entry with the lowest utilisation, and the first in a tie', () => {
    const uneven = racks({ order: 'balanced' }, ['198.51.100.0/30', '192.0.2.0/31', '203.0.113.0']);
    assert.deepEqual(Object.values(summary(run([uneven], services(8)))), [
      'assign 198.51.100.0',
      'assign 192.0.2.0',
      'assign 203.0.113.0',
      'assign 198.51.100.1',
      'assign 198.51.100.2',
      'assign 192.0.2.1',
      'assign 198.51.100.3',
      'refused pool-exhausted',
    ]);
  });

  it('allocate() counts existing VIPs, and skips an entry without a usable address', () => {
    const even = racks({ order: 'balanced' }, ['198.51.100.0/30', '192.0.2.0/30']);
    const has = service('has', { status: ['198.51.100.3'] });
    assert.equal(summary(run([even], [has, service('a')]))['a'], 'assign 192.0.2.0');
    const availabilityOf = (address: string) =>
      address.startsWith('192.')
        ? ({ kind: 'blocked', reason: 'busy' } as const)
        : ({ kind: 'usable' } as const);
    assert.equal(summary(run([even], [has, service('a')], { availabilityOf }))['a'], 'assign 198.51.100.0');
  });

  it('allocate() probes in advance the addresses that the next Services will get', () => {
    const even = racks({ order: 'balanced' }, ['198.51.100.0/30', '192.0.2.0/30', '203.0.113.0/30']);
    const { probeAhead } = run([even], services(1), { probeAheadCount: 3 });
    const next = services(4)
      .slice(1)
      .map(({ name }) => name);
    const result = summary(run([even], services(4)));
    const given = next.map((name) => result[name]?.replace('assign ', ''));
    assert.deepEqual(
      new Set(probeAhead.map((each) => each.ip)),
      new Set(['192.0.2.0', '203.0.113.0', '198.51.100.1']),
    );
    assert.deepEqual(new Set(given), new Set(probeAhead.map((each) => each.ip)));
  });
});
