import assert from 'node:assert/strict';
import { beforeEach, type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { WriteOutcome } from '../../../../src/daemon/controllers/allocation/status-writes.ts';
import { ConditionWriter } from '../../../../src/daemon/controllers/condition-writer.ts';
import { conditionsOfWrite, WantedConditions } from '../../../../src/daemon/status/conditions.ts';
import type { VipLocation } from '../../../../src/daemon/status/vip-location.ts';
import type { Allocation } from '../../../../src/ipam/types.ts';
import {
  ALLOCATED,
  ANNOUNCED,
  type ConditionChanges,
  type Conditions,
  type Service,
  type ServiceKey,
} from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';
import { allocationOf, pool, run, service } from '../../ipam/fixtures.ts';
import { stopClocks } from '../../stop-clocks.ts';

const POOLS = [pool('p', ['192.0.2.0/24'])];

// A look is done in one turn of the event loop, however busy this machine is.
beforeEach((t) => void stopClocks(t as TestContext, 'cpu', 'performance'));

/** The writer with the real allocation. Writes succeed at once and change `store`, unless `outcome` says otherwise. */
class Bench {
  readonly store = new Map<ServiceKey, Service>();
  readonly writes: { readonly key: ServiceKey; readonly changes: ConditionChanges; readonly at: number }[] =
    [];
  readonly hosts = new Map<string, string>();
  readonly refusals = new Map<ServiceKey, Allocation>();
  readonly warnings: string[] = [];
  outcome: WriteOutcome = { kind: 'written' };
  isAllocator = true;
  /** How often the writer compared all Services. */
  looks = 0;
  /** What the source reports as changed. Undefined: all Services. */
  changed: readonly ServiceKey[] | undefined;
  now = 1_000_000;
  readonly #tick: (ms: number) => void;
  readonly #wanted = new WantedConditions();
  readonly writer = new ConditionWriter({
    source: () => {
      this.looks += 1;
      const { allocations } = run(POOLS, this.store.values());
      const byKey = new Map(allocations.map((each) => [each.service, each]));
      const allocationOf = (key: ServiceKey) => this.refusals.get(key) ?? byKey.get(key);
      const whereOf = (ip: Ip): VipLocation => {
        const host = this.hosts.get(ip);
        return host === undefined
          ? { kind: 'no-host', reason: 'nobody has it' }
          : { kind: 'served', location: `on ${host}` };
      };
      const conditionsOf = (each: Service) => this.#wanted.of(each, allocationOf(each.key), whereOf);
      return this.isAllocator ? { services: this.store, changed: this.changed, conditionsOf } : undefined;
    },
    write: async ({ key }, changes) => {
      this.writes.push({ key, changes, at: this.now });
      if (this.outcome.kind === 'written') this.#apply(key, changes);
      return this.outcome;
    },
    logger: { warn: (_fields: object, event: string) => void this.warnings.push(event) } as never,
    now: () => instant(this.now),
  });

  constructor(tick: (ms: number) => void) {
    this.#tick = tick;
  }

  put(...services: readonly Service[]): this {
    for (const each of services) this.store.set(each.key, each);
    return this;
  }

  /** Lets so much time pass in one turn of the event loop. */
  passAtOnce(ms: number): void {
    this.now += ms;
    this.#tick(ms);
  }

  /** Looks, and lets the time pass in steps of 100 ms. */
  async pass(ms: number): Promise<this> {
    this.writer.schedule();
    for (let passed = 0; passed < ms; passed += 100) {
      this.now += 100;
      this.#tick(100);
      for (let turn = 0; turn < 2; turn++) await nextTurn();
    }
    return this;
  }

  conditions(name: string): Conditions | undefined {
    return this.store.get(`default/${name}` as ServiceKey)?.conditions;
  }

  #apply(key: ServiceKey, changes: ConditionChanges): void {
    const { conditions: known, ...rest } = this.store.get(key) ?? service('none');
    const said = Object.entries({ ...known, ...changes }).filter(([, condition]) => condition !== null);
    const conditions = said.length === 0 ? {} : { conditions: Object.fromEntries(said) as Conditions };
    this.store.set(key, { ...rest, ...conditions, resourceVersion: `${Number(rest.resourceVersion) + 1}` });
  }
}

const web = service('web', { status: ['192.0.2.1'] });

test('Announced becomes True as soon as a host answers, and a steady cluster is not written to', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = await new Bench((ms) => t.mock.timers.tick(ms)).put(web).pass(500);
  assert.equal(bench.conditions('web')?.[ALLOCATED]?.status, 'True');
  assert.equal(bench.conditions('web')?.[ANNOUNCED], undefined);
  bench.hosts.set('192.0.2.1', 'a1');
  await bench.pass(300);
  assert.deepEqual(bench.conditions('web'), {
    [ALLOCATED]: { status: 'True', reason: 'Allocated', message: 'The Service has 192.0.2.1' },
    [ANNOUNCED]: { status: 'True', reason: 'Announced', message: '192.0.2.1 on a1' },
  });
  for (let minute = 0; minute < 10; minute++) await bench.pass(60_000);
  assert.equal(bench.writes.length, 2);
});

test('in a large cluster, a changed Service is compared at once, and the others a little later', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms));
  const others = Array.from({ length: 998 }, (_, index) => service(`other-${index}`, { type: 'ClusterIP' }));
  await bench.put(web, service('db', { status: ['192.0.2.2'] }), ...others).pass(100);
  const announced = () => ['web', 'db'].map((name) => bench.conditions(name)?.[ANNOUNCED]?.status);
  bench.changed = [];
  await bench.pass(500);
  bench.hosts.set('192.0.2.1', 'a1').set('192.0.2.2', 'a1');
  bench.changed = [web.key];
  await bench.pass(500);
  assert.deepEqual(announced(), ['True', undefined]);
  await bench.pass(1_200);
  assert.deepEqual(announced(), ['True', 'True']);
});

test('the hosts in the messages follow moves at one write a second', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms));
  const addresses = Array.from({ length: 20 }, (_, index) => `192.0.2.${index + 1}`);
  for (const [index, address] of addresses.entries()) {
    bench.put(service(`s${index}`, { status: [address] })).hosts.set(address, 'a1');
  }
  await bench.pass(1_000);
  assert.equal(bench.writes.length, 20, 'True comes at once');
  for (const address of addresses) bench.hosts.set(address, 'a2');
  await bench.pass(5_000);
  const moves = bench.writes.slice(20).map(({ at }) => at);
  assert.ok(moves.length >= 4 && moves.length <= 6, `${moves.length}`);
  assert.ok(moves.every((at, index) => index === 0 || at - (moves[index - 1] ?? 0) >= 1_000));
  await bench.pass(16_000);
  assert.equal(bench.writes.length, 40);
});

test('a refusal is written with its code, and a new message with the same code only 5 minutes later', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms)).put(service('web'));
  const refuse = (code: 'pool-exhausted' | 'no-pool', reason: string) =>
    bench.refusals.set(web.key, { kind: 'refused', service: web.key, code, reason, stale: [] });
  refuse('pool-exhausted', 'full');
  await bench.pass(300);
  const said = { status: 'False', reason: 'PoolExhausted', message: 'full' };
  assert.deepEqual(bench.conditions('web'), { [ALLOCATED]: said });
  refuse('pool-exhausted', 'still full');
  await bench.pass(299_000);
  assert.equal(bench.conditions('web')?.[ALLOCATED]?.message, 'full');
  await bench.pass(1_500);
  assert.equal(bench.conditions('web')?.[ALLOCATED]?.message, 'still full');
  refuse('no-pool', 'none');
  await bench.pass(300);
  assert.equal(bench.conditions('web')?.[ALLOCATED]?.reason, 'NoPool');
});

test('a new grant is written at once', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms));
  await bench.put(web).pass(300);
  await bench
    .put({ ...(bench.store.get(web.key) ?? web), annotations: { 'lbd.io/sharing-key': 'k' } })
    .pass(300);
  assert.match(bench.conditions('web')?.[ALLOCATED]?.message ?? '', / \[ports TCP\/80; sharing key k\]$/);
});

test('a warning is added and removed at once, although the reason stays TakenOver', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms));
  await bench.put({ ...web, ingressManager: 'controller' }).pass(300);
  for (const [externalIps, message] of [
    [['192.0.2.7' as Ip], /; spec\.externalIPs requests 192\.0\.2\.7/],
    [[], /^The Service has 192\.0\.2\.1$/],
  ] as const) {
    await bench.put({ ...(bench.store.get(web.key) ?? web), externalIps }).pass(300);
    assert.equal(bench.conditions('web')?.[ALLOCATED]?.reason, 'TakenOver');
    assert.match(bench.conditions('web')?.[ALLOCATED]?.message ?? '', message);
  }
});

test('a new allocator writes missing conditions immediately, and a new message only after 5 minutes', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms));
  const conditions = {
    [ALLOCATED]: { status: 'True', reason: 'Allocated', message: 'older words' },
  } as const;
  bench.isAllocator = false;
  await bench.put({ ...web, conditions }, service('api', { status: ['192.0.2.2'] })).pass(400_000);
  assert.deepEqual(bench.writes, []);
  bench.isAllocator = true;
  await bench.pass(299_000);
  assert.deepEqual(
    bench.writes.map(({ key }) => key),
    ['default/api'],
  );
  await bench.pass(1_500);
  assert.deepEqual(
    bench.writes.map(({ key }) => key),
    ['default/api', 'default/web'],
  );
});

test('both conditions are removed from a Service that lbd no longer serves', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms)).put(web);
  bench.hosts.set('192.0.2.1', 'a1');
  await bench.pass(300);
  const settled = bench.store.get(web.key) ?? web;
  for (const change of [{ type: 'ClusterIP', ingress: [] }, { loadBalancerClass: 'example.com/other' }]) {
    await bench.put({ ...settled, ...change }).pass(300);
    assert.equal(bench.conditions('web'), undefined);
    assert.deepEqual(bench.writes.at(-1)?.changes, { [ALLOCATED]: null, [ANNOUNCED]: null });
  }
});

test('a patch that the API server rejects is retried with backoff', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms)).put(web);
  bench.outcome = { kind: 'failed', message: 'denied by a webhook', retryAfterMs: undefined };
  await bench.pass(64_000);
  assert.ok(bench.writes.length >= 6 && bench.writes.length <= 7, `${bench.writes.length}`);
  assert.deepEqual(bench.warnings, ['conditions.write-failed']);
});

test('a patch that failed is tried again as soon as the API server answers', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms)).put(web);
  bench.outcome = { kind: 'failed', message: 'ECONNREFUSED', retryAfterMs: undefined };
  await bench.pass(20_000);
  bench.outcome = { kind: 'written' };
  bench.writer.serverRecovered();
  await bench.pass(300);
  assert.equal(bench.conditions('web')?.[ALLOCATED]?.status, 'True');
});

test('other responses of the API server do not shorten the backoff of a patch that it keeps rejecting', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms)).put(web);
  bench.outcome = { kind: 'failed', message: 'denied by a webhook', retryAfterMs: undefined };
  for (let second = 0; second < 64; second++) {
    await bench.pass(1_000);
    bench.writer.serverRecovered();
  }
  assert.ok(bench.writes.length <= 8, `${bench.writes.length}`);
  assert.deepEqual(bench.warnings, ['conditions.write-failed']);
});

test('a write of new addresses ends Announced, and one that only restores them keeps it', () => {
  const write = { service: web, addresses: ['192.0.2.1' as Ip], kind: 'assign', pool: 'p' } as const;
  assert.equal(conditionsOfWrite(write)[ANNOUNCED], null);
  assert.equal(conditionsOfWrite({ ...write, isRestored: true })[ANNOUNCED], undefined);
});

test('Allocated says that an address is the host’s own, whatever else there is to say', () => {
  const unmet = { code: 'annotation-ignored', reason: 'lbd does not know it' } as const;
  const write = { service: web, addresses: ['192.0.2.1' as Ip], kind: 'assign', pool: 'p', unmet } as const;
  assert.equal(conditionsOfWrite(write, () => 'HostAddress')[ALLOCATED]?.reason, 'HostAddress');
  assert.equal(conditionsOfWrite(write)[ALLOCATED]?.reason, 'AnnotationIgnored');
  const status = [{ ip: '192.0.2.1', hostname: undefined, ipMode: 'VIP' }];
  const allocation = allocationOf(run(POOLS, [{ ...web, ingress: status }]), 'web');
  // Also while no host has it.
  const whereOf = (): VipLocation => ({ kind: 'no-host', reason: 'no host has it now' });
  const wanted = new WantedConditions().of(
    { ...web, ingress: status },
    allocation,
    whereOf,
    () => 'HostAddress',
  );
  assert.equal(wanted?.[ALLOCATED]?.reason, 'HostAddress');
});

test('a second comparison does not start before the first has run', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = new Bench((ms) => t.mock.timers.tick(ms)).put(web);
  for (let look = 0; look < 3; look++) {
    bench.writer.schedule();
    bench.passAtOnce(1_000);
  }
  await nextTurn();
  await nextTurn();
  assert.equal(bench.looks, 1);
});

test('Allocated and the explanation name the IP family that a PreferDualStack Service lacks', () => {
  const described = (ipFamilies: Service['ipFamilies']) => {
    const web = service('web', { ipFamilies, ipFamilyPolicy: 'PreferDualStack', status: ['192.0.2.1'] });
    const allocation = allocationOf(run(POOLS, [web]), 'web');
    assert.ok(allocation?.kind === 'settled' && allocation.unmet === undefined);
    const allocated = new WantedConditions().of(web, allocation, () => ({
      kind: 'served',
      location: 'on h1',
    }))?.[ALLOCATED];
    const write = { service: web, addresses: allocation.addresses, kind: 'assign', pool: 'p' } as const;
    assert.deepEqual(conditionsOfWrite(write)[ALLOCATED], allocated);
    assert.equal(allocated?.reason, 'Allocated');
    return [allocated.message, allocation.explain];
  };
  for (const text of described(['IPv4', 'IPv6'])) assert.match(text, /192\.0\.2\.1; it has no IPv6 VIP/);
  for (const text of described(['IPv4'])) assert.match(text, /192\.0\.2\.1$/);
});
