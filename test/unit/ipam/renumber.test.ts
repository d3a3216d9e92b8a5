import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { PoolConfig } from '../../../src/config/types.ts';
import {
  plannedChanges,
  type ReassignRequest,
  renumberingsOf,
  targetsOf,
} from '../../../src/daemon/controllers/allocation/reassign-targets.ts';
import type { AllocationInput } from '../../../src/ipam/allocate.ts';
import type { Service } from '../../../src/kube/types.ts';
import { applied, pool, run, type ServiceChange, service, usable } from './fixtures.ts';

const OLD = pool('old', ['192.0.2.0/29'], false);
const NEW = pool('new', ['198.51.100.0/29', '2001:db8::/64']);
const POOLS = [OLD, NEW];

type Options = Partial<Omit<ReassignRequest, 'services'>> & {
  readonly names?: readonly string[];
  readonly pools?: readonly PoolConfig[];
  readonly input?: Partial<AllocationInput>;
};

/** Runs `lbctl reassign` until nothing changes any more. Returns what lbctl shows, and the Services after it. */
function reassign(services: readonly Service[], options: Options = {}) {
  const { names = [], pools = POOLS, input = {}, old, keepsOld = false, isFinish = false } = options;
  const known = new Map(services.map((each) => [each.key, each]));
  const chosen = services.filter(({ name }) => names.includes(name));
  const { ledger } = run(pools, services, input);
  const targets = targetsOf({ services: chosen, old, keepsOld, isFinish }, known, ledger);
  const renumberings = renumberingsOf(targets);
  const planned = plannedChanges(targets, run(pools, services, { ...input, renumberings }));
  let now = services;
  for (let round = 0; round < 3; round++) now = applied(now, run(pools, now, { ...input, renumberings }));
  const settled = run(pools, now, input).allocations;
  for (const each of settled) assert.equal(each.kind, 'settled', 'it stays so afterwards');
  return { planned, services: now, statuses: statusesOf(now) };
}

function statusesOf(services: readonly Service[]): Readonly<Record<string, string>> {
  return Object.fromEntries(
    services.map(({ name, ingress }) => [name, ingress.map(({ ip }) => ip).join(' ')]),
  );
}

const HAS = (...status: readonly string[]): ServiceChange => ({ status });

describe('lbctl reassign', () => {
  it('replaces the VIP of one Service and no other', () => {
    const services = [service('a', HAS('198.51.100.0')), service('b', HAS('198.51.100.1'))];
    const { planned, statuses } = reassign(services, { names: ['a'] });
    assert.deepEqual(statuses, { a: '198.51.100.2', b: '198.51.100.1' });
    assert.deepEqual(planned, [
      { name: 'default/a', state: 'planned', before: ['198.51.100.0'], after: ['198.51.100.2'] },
    ]);
  });

  it('replaces the addresses of one pool, or those in no pool', () => {
    const services = [
      service('a', HAS('192.0.2.3')),
      service('b', HAS('198.51.100.0')),
      service('c', HAS('203.0.113.9')),
    ];
    const ofPool = reassign(services, { old: { kind: 'pool', name: 'old' } });
    assert.deepEqual(ofPool.statuses, { a: '198.51.100.1', b: '198.51.100.0', c: '203.0.113.9' });
    const poolless = reassign(services, { old: { kind: 'poolless' } });
    assert.deepEqual(poolless.statuses, { a: '192.0.2.3', b: '198.51.100.0', c: '198.51.100.1' });
  });

  it('leaves the address of the other family as it is', () => {
    const dual = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' } as const;
    const services = [service('a', { ...dual, status: ['203.0.113.9', '2001:db8::7'] })];
    const { statuses } = reassign(services, { old: { kind: 'poolless' } });
    assert.deepEqual(statuses, { a: '198.51.100.0 2001:db8::7' });
  });

  it('keeps a VIP that the Service requests or that is reserved for it, and says why', () => {
    const reserve = { 'default/c': NEW.ranges.slice(0, 1).map(({ first }) => first) };
    const pools = [OLD, pool('new', NEW.addresses, true, { reserve })];
    const services = [
      service('a', { status: ['192.0.2.3'], annotations: { 'lbd.io/addresses': '192.0.2.3' } }),
      service('b', { status: ['192.0.2.4'], loadBalancerIp: '192.0.2.4' }),
      service('c', HAS('198.51.100.0')),
    ];
    const { planned, statuses } = reassign(services, { names: ['a', 'b', 'c'], pools });
    assert.deepEqual(statuses, statusesOf(services));
    assert.deepEqual(
      planned.map(({ state, reason }) => [state, reason]),
      [
        ['kept', '192.0.2.3 stays: lbd.io/addresses requests it'],
        ['kept', '192.0.2.4 stays: spec.loadBalancerIP requests it'],
        ['kept', '198.51.100.0 stays: pool "new" reserves it for this Service'],
      ],
    );
  });

  it('keeps both with --keep-old, the new one first, until --finish', () => {
    const services = [service('a', HAS('192.0.2.3')), service('b', HAS('198.51.100.0'))];
    const old = { kind: 'pool', name: 'old' } as const;
    const both = reassign(services, { old, keepsOld: true });
    assert.deepEqual(both.statuses, { a: '198.51.100.1 192.0.2.3', b: '198.51.100.0' });
    const again = reassign(both.services, { old, keepsOld: true });
    assert.deepEqual(again.statuses, both.statuses, 'a second time changes nothing');
    assert.equal(
      again.planned[0]?.reason,
      'it still has 192.0.2.3 from an earlier reassignment: use --finish first',
    );
    const end = reassign(both.services, { old, isFinish: true });
    assert.deepEqual(end.statuses, { a: '198.51.100.1', b: '198.51.100.0' });
    assert.deepEqual(reassign(end.services, { old, isFinish: true }).planned, []);
    const [nothing] = reassign(end.services, { names: ['b'], isFinish: true }).planned;
    assert.equal(nothing?.reason, 'it has no unfinished reassignment');
  });

  it('replaces one address of each entry with multi, and --finish leaves the new ones', () => {
    const pools = [pool('racks', ['192.0.2.0/29', '198.51.100.0/29'], true, { multi: true })];
    const services = [service('a', HAS('192.0.2.0', '198.51.100.0'))];
    const both = reassign(services, { names: ['a'], pools, keepsOld: true });
    assert.deepEqual(both.statuses, { a: '192.0.2.1 198.51.100.1 192.0.2.0 198.51.100.0' });
    const end = reassign(both.services, { names: ['a'], pools, isFinish: true });
    assert.deepEqual(end.statuses, { a: '192.0.2.1 198.51.100.1' });
  });

  it('gives Services that share an address a new one that they share', () => {
    const shares = (port: number): ServiceChange => ({
      status: ['198.51.100.0'],
      annotations: { 'lbd.io/sharing-key': 'dns' },
      ports: [{ protocol: 'TCP', port }],
    });
    const services = [service('a', shares(53)), service('b', shares(54)), service('c', shares(55))];
    const { statuses } = reassign(services, { names: ['a', 'b'] });
    assert.deepEqual(statuses, { a: '198.51.100.1', b: '198.51.100.1', c: '198.51.100.0' });
  });

  it('follows the pool rules, and keeps the VIP if there is no other', () => {
    const pools = [
      pool('one', ['192.0.2.0/32']),
      pool('shop', ['198.51.100.0/29'], true, { namespaces: ['shop'] }),
    ];
    const services = [service('a', HAS('192.0.2.0'))];
    for (const keepsOld of [false, true]) {
      const { planned, statuses } = reassign(services, { names: ['a'], pools, keepsOld });
      assert.deepEqual(statuses, { a: '192.0.2.0' });
      assert.equal(planned[0]?.state, 'refused');
      assert.match(planned[0]?.reason ?? '', /^pool "one" .* has no free address: 1 in use$/);
    }
  });

  it('keeps the old address until the new one is probed', () => {
    const services = [service('a', HAS('192.0.2.3'))];
    const known = new Map(services.map((each) => [each.key, each]));
    const { ledger } = run(POOLS, services);
    const request = { services, old: undefined, keepsOld: false, isFinish: false };
    const renumberings = renumberingsOf(targetsOf(request, known, ledger));
    const [asking] = run(POOLS, services, {
      renumberings,
      availabilityOf: () => ({ kind: 'unknown' }),
    }).allocations;
    assert.equal(asking?.kind, 'probing');
    assert.deepEqual(asking.kind === 'probing' && asking.current, ['192.0.2.3']);
    const [assigned] = run(POOLS, services, { renumberings, availabilityOf: usable }).allocations;
    assert.match(
      assigned?.kind === 'assign' ? assigned.explain : '',
      /192\.0\.2\.3 is removed from the status: an operator is replacing it \(lbctl reassign\)$/,
    );
  });

  it('skips unmanaged Services, and reports one that is named explicitly', () => {
    const services = [
      service('a', { status: ['192.0.2.3'], loadBalancerClass: 'example.com/other' }),
      service('b'),
    ];
    assert.deepEqual(
      targetsOf(
        { services: [], old: { kind: 'pool', name: 'old' }, keepsOld: false, isFinish: false },
        new Map(services.map((each) => [each.key, each])),
        run(POOLS, services).ledger,
      ),
      [],
    );
    const { planned } = reassign([service('b', HAS('198.51.100.0'))], {
      names: ['b'],
      old: { kind: 'poolless' },
    });
    assert.deepEqual(
      planned.map(({ reason }) => reason),
      ['it has no such VIP'],
    );
  });
});
