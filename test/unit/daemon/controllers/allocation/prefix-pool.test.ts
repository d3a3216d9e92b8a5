import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PrefixPool } from '../../../../../src/daemon/controllers/allocation/prefix-pool.ts';
import { planAllocation } from '../../../../../src/daemon/plan/allocation-plan.ts';
import { prefixProblems } from '../../../../../src/daemon/status/pool-status.ts';
import { buildHostView, hasLbdTag } from '../../../../../src/iface/host/nic-selection.ts';
import { IFA_F_DEPRECATED, IFA_F_TEMPORARY } from '../../../../../src/iface/netlink/netlink-constants.ts';
import type { KernelAddress } from '../../../../../src/iface/types.ts';
import { ALLOCATED, HOST_PART, type Service } from '../../../../../src/kube/types.ts';
import { MAX_SERVICE_VIPS } from '../../../../../src/lib/annotation-parsers.ts';
import { networkOf } from '../../../../../src/lib/host-part.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { ETH0, kernelAddress, link } from '../../../../support/fake-host.ts';
import { pool, run, type ServiceChange, service, summary } from '../../../ipam/fixtures.ts';

const OLD = '2001:db8:1::';
const NEW = '2001:db8:2::';
const POOLS = [pool('default', ['192.0.2.0/24', '::1:0/112'])];
const HAS_HOST_PART = { [ALLOCATED]: { status: 'True', reason: HOST_PART, message: '' } } as const;
const V6 = { ipFamilies: ['IPv6'] } as const;

function own(ip: string, change: Partial<KernelAddress> = {}): KernelAddress {
  return { ...kernelAddress(ETH0, ip as Ip, 64, undefined, 1e9), flags: 0, ...change };
}

const BEFORE = [own(`${OLD}5`, { addedCs: 1 })];
const BOTH = [own(`${OLD}5`, { addedCs: 1, flags: IFA_F_DEPRECATED }), own(`${NEW}5`, { addedCs: 2 })];
const AFTER = [own(`${NEW}5`, { addedCs: 2 })];

class Bench {
  addresses: readonly KernelAddress[] = BEFORE;
  /** Undefined: not known yet. */
  others: readonly string[] | undefined = [];
  changes = 0;
  readonly pool = new PrefixPool({
    config: { pools: POOLS },
    view: () => {
      const facts = { links: [link(ETH0, 'eth0')], addresses: this.addresses, routes: [] };
      return buildHostView(facts, { interfaces: [] }, hasLbdTag);
    },
    addresses: () => this.addresses,
    otherPrefixes: () => this.others?.map((ip) => ({ host: 'h2', network: networkOf(ip as Ip) })),
    onChange: () => {
      this.changes += 1;
    },
  });

  /** What each Service gets or has in a new plan. */
  plan(services: readonly Service[]) {
    const pools = this.pool.pools(POOLS);
    const { allocations } = run(pools, services.map(this.pool.withCurrentPrefix));
    const { withCurrentPrefix } = this.pool;
    const known = new Map(services.map((each) => [each.key, each]));
    const facts = {
      allocations,
      hasPendingWrite: () => false,
      belongsTo: () => false,
      mayAllocate: true,
      withCurrentPrefix,
    };
    const { desired, writes } = runAllSteps(planAllocation({ ...facts, services: known }));
    return {
      summary: summary({ allocations } as never),
      held: desired.map(({ ip }) => ip),
      written: writes.map(({ addresses }) => addresses),
    };
  }
}

const of = (name: string, status: readonly string[], change: ServiceChange = {}) =>
  service(name, { ...V6, conditions: HAS_HOST_PART, status, ...change });

test('a Service gets the host part with the prefix of the network', () => {
  const bench = new Bench();
  const named = service('named', { ...V6, annotations: { 'lbd.io/addresses': '::1:7' } });
  assert.deepEqual(bench.plan([service('web', V6), named]).summary, {
    named: `assign ${OLD}1:7`,
    web: `assign ${OLD}1:0`,
  });
  const web = service('web', { status: ['192.0.2.1', `${OLD}1:0`] });
  assert.equal(bench.pool.areFromHostParts(web, ['192.0.2.1' as Ip, `${OLD}1:0` as Ip]), true);
  assert.equal(bench.pool.areFromHostParts(web, ['192.0.2.1' as Ip]), false);
  assert.equal(bench.pool.areFromHostParts(web, ['2001:db8:9::1:0' as Ip]), false);
});

test('with a new prefix, hosts hold both VIPs before the status has them, until the old prefix expires', () => {
  const bench = new Bench();
  const [old, now] = [`${OLD}1:7`, `${NEW}1:7`];
  for (const annotations of [{}, { 'lbd.io/addresses': '::1:7' }]) {
    const stored = (...status: string[]) => [of('web', status, { annotations })];
    bench.addresses = BEFORE;
    assert.deepEqual(bench.plan(stored(old)), {
      summary: { web: `settled ${old}` },
      held: [old],
      written: [],
    });
    bench.addresses = BOTH;
    const both = { summary: { web: `settled ${now} ${old}` }, held: [now, old] };
    assert.deepEqual(bench.plan(stored(old)), { ...both, written: [[now, old]] });
    assert.deepEqual(bench.plan(stored(now, old)), { ...both, written: [] });
    bench.addresses = AFTER;
    const after = { summary: { web: `settled ${now}` }, held: [now] };
    assert.deepEqual(bench.plan(stored(now, old)), { ...after, written: [[now]] });
    assert.deepEqual(bench.plan(stored(now)), { ...after, written: [] });
  }
});

test('a VIP from another source never changes, nor does any while the host has no prefix or others have a different one', () => {
  const bench = new Bench();
  const old = `${OLD}1:7`;
  const settled = { summary: { web: `settled ${old}` }, held: [old], written: [] };
  bench.addresses = AFTER;
  assert.deepEqual(bench.plan([service('web', { ...V6, status: [old] })]), settled);
  assert.deepEqual(bench.plan([of('web', ['2001:db8:1::5:7'])]).held, ['2001:db8:1::5:7']);
  bench.others = [`${OLD}6`];
  assert.deepEqual(bench.plan([of('web', [old])]), settled);
  const [foreign, ...more] = prefixProblems(bench.pool.foreign);
  assert.match(
    foreign?.text ?? '',
    /^h2 is in the IPv6 network 2001:db8:1::\/64, and this host is not: it leaves/,
  );
  assert.deepEqual(more, []);
  bench.others = [];
  const named = of('web', [old], { annotations: { 'lbd.io/addresses': '::1:7' } });
  for (const addresses of [[], [own('fd00::5')]]) {
    bench.addresses = addresses;
    assert.deepEqual(bench.plan([of('web', [old])]), settled);
    assert.deepEqual(bench.plan([named]), settled);
  }
  bench.addresses = [];
  assert.deepEqual(bench.plan([service('new', V6)]).summary, { new: 'refused family-unavailable' });
});

test('the current prefix is the newest stable one, and a global one wins over a ULA', () => {
  const bench = new Bench();
  const first = () => bench.plan([service('web', V6)]).summary['web'];
  bench.addresses = [own('fd00::5', { addedCs: 9 })];
  assert.equal(first(), 'assign fd00::1:0');
  bench.addresses = [...bench.addresses, ...BEFORE, own(`${NEW}5`, { addedCs: 3, flags: IFA_F_TEMPORARY })];
  assert.equal(first(), `assign ${OLD}1:0`);
  bench.addresses = [...BEFORE, own(`${NEW}5`, { addedCs: 2 })];
  assert.equal(first(), `assign ${NEW}1:0`);
  bench.others = [`${OLD}6`];
  assert.equal(first(), `assign ${OLD}1:0`, 'no other host is in the newer one');
  bench.addresses = BOTH;
  assert.equal(first(), `assign ${NEW}1:0`, 'the former one is about to go');
});

test('with a new prefix, the allocator writes new VIPs whether it has one prefix more or less than the others', () => {
  const bench = new Bench();
  const [old, now, extra] = [`${OLD}1:7`, `${NEW}1:7`, '2001:db8:9::5'];
  const shared = [`${OLD}6`, `${NEW}6`];
  bench.addresses = [...BOTH, own(extra, { addedCs: 1 })];
  bench.others = shared;
  assert.deepEqual(bench.plan([of('web', [old])]).written, [[now, old]]);
  assert.deepEqual(prefixProblems(bench.pool.foreign), []);
  bench.addresses = BOTH;
  bench.others = [...shared, extra];
  assert.deepEqual(bench.plan([of('web', [old])]).written, [[now, old]]);
  assert.deepEqual(prefixProblems(bench.pool.foreign), []);
});

test('a rebooted host that lacks the deprecated prefix follows the next one, and keeps VIPs that other hosts serve', () => {
  const bench = new Bench();
  const [first, second, third] = [`${OLD}1:7`, `${NEW}1:7`, '2001:db8:3::1:7'];
  bench.addresses = AFTER;
  bench.others = [`${OLD}6`, `${NEW}6`];
  assert.deepEqual(bench.plan([of('web', [first])]).written, [[second, first]]);
  bench.addresses = [own(`${NEW}5`, { flags: IFA_F_DEPRECATED }), own('2001:db8:3::5')];
  bench.others = [...bench.others, '2001:db8:3::6'];
  const stored = [of('web', [second, first])];
  assert.deepEqual(bench.plan(stored).written, [[third, second, first]]);
  bench.others = bench.others.slice(1);
  assert.deepEqual(bench.plan(stored).written, [[third, second]]);
});

test('an allocator that disagrees on which preferred prefix is newer does not reorder the status', () => {
  const bench = new Bench();
  bench.addresses = [...BEFORE, ...AFTER];
  const stored = [of('web', [`${OLD}1:7`, `${NEW}1:7`])];
  assert.deepEqual(bench.plan(stored).written, []);
  bench.addresses = BOTH;
  assert.deepEqual(bench.plan(stored).written, [[`${NEW}1:7`, `${OLD}1:7`]]);
});

test('many deprecated prefixes do not cost a Service its IPv4 address', () => {
  const bench = new Bench();
  const former = Array.from({ length: MAX_SERVICE_VIPS - 1 }, (_, index) => `2001:db8:a${index}::1:7`);
  bench.addresses = AFTER;
  bench.others = [`${NEW}6`, ...former];
  const dual = { ipFamilies: ['IPv6', 'IPv4'], ipFamilyPolicy: 'RequireDualStack' } as const;
  assert.deepEqual(bench.plan([of('web', [...former, '192.0.2.1'], dual)]).written, [
    [`${NEW}1:7`, ...former.slice(0, -1), '192.0.2.1'],
  ]);
});

test('a VIP that is allocated before a prefix change and written after it still counts as a host part', () => {
  const bench = new Bench();
  const web = service('web', V6);
  const [chosen = []] = bench.plan([web]).written;
  for (const addresses of [[], AFTER]) {
    bench.addresses = addresses;
    bench.plan([web]);
    assert.equal(bench.pool.areFromHostParts(web, chosen), true);
    assert.equal(bench.pool.areFromHostParts(web, [`${OLD}5:0` as Ip]), false);
  }
});

test('a newer prefix that only this host has replaces no shared one while the other hosts are unreachable or unknown', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const old = `${OLD}1:7`;
  const settled = { summary: { web: `settled ${old}` }, held: [old], written: [] };
  const bench = new Bench();
  bench.addresses = [...BEFORE, own(`${NEW}5`, { addedCs: 2 })];
  for (const others of [undefined, [`${OLD}6`], []]) {
    bench.others = others;
    assert.deepEqual(bench.plan([of('web', [old])]), settled, `others: ${others}`);
  }
  assert.equal(bench.changes, 0);
  t.mock.timers.tick(1_000);
  assert.equal(bench.changes, 1, 'the host looks again until it knows them');
  bench.addresses = AFTER;
  assert.deepEqual(bench.plan([of('web', [old])]).held, [`${NEW}1:7`], 'the shared one has gone');
});

test('pools and Services stay the same objects while nothing changes', () => {
  const bench = new Bench();
  assert.equal(bench.pool.pools(POOLS), bench.pool.pools(POOLS));
  const web = of('web', [`${OLD}1:7`]);
  assert.equal(bench.pool.withCurrentPrefix(web), web);
  bench.addresses = BOTH;
  bench.pool.pools(POOLS);
  assert.equal(bench.pool.withCurrentPrefix(web), bench.pool.withCurrentPrefix(web));
  const ordinary = [pool('lan', ['192.0.2.0/24'])];
  assert.equal(bench.pool.pools(ordinary), ordinary);
  assert.equal(bench.pool.isRewriting, false);
});
