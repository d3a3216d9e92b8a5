import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeServices } from '../../../src/cli/check/describe-services.ts';
import { parseConfig } from '../../../src/config/parse.ts';
import { servingPools } from '../../../src/config/serving-pools.ts';
import type { PoolConfig, PoolRules } from '../../../src/config/types.ts';
import { SourceRecords } from '../../../src/daemon/controllers/allocation/source-records.ts';
import { isSpreadAddress } from '../../../src/features/spread/spread-ports.ts';
import { FormerAddresses } from '../../../src/ipam/former-addresses.ts';
import {
  type FormerRangeInputs,
  FormerRanges,
  MAX_FORMER_RANGES,
  TRUST_AFTER_MS,
} from '../../../src/ipam/former-ranges.ts';
import { recordedSource } from '../../../src/ipam/status-records.ts';
import { ALLOCATED, type Service } from '../../../src/kube/types.ts';
import { sharingRecordIn, sourceText, withSource } from '../../../src/lib/allocated-message.ts';
import { formatRange } from '../../../src/lib/ip.ts';
import { instant, NEVER } from '../../../src/lib/time.ts';
import { ip, pool, range, run, type ServiceChange, service, summary } from './fixtures.ts';

const VIP = ip('192.0.2.5');
const OLD = '192.0.2.1-192.0.2.9';
const BEFORE = [pool('dmz', [OLD])];
const MOVED = [pool('dmz', ['192.0.2.20-192.0.2.29'])];

const allocated = (message: string) => ({ status: 'True', reason: 'Allocated', message }) as const;

/** A Service with `VIP`, whose condition has this record. */
function web(source?: string): Service {
  const message = `The Service has ${VIP}${source === undefined ? '' : `; source: ${source}.`}`;
  return service('web', {
    status: [VIP],
    isIngressOwn: true,
    conditions: { [ALLOCATED]: allocated(message) },
  });
}

function observe(
  ranges: FormerRanges,
  user: Service | undefined,
  change: Partial<FormerRangeInputs> = {},
): readonly string[] {
  const outOfPool = user === undefined ? [] : [{ ip: VIP, service: user }];
  ranges.observe({ outOfPool, isListed: true, canSeeAllocator: true, now: instant(0), ...change });
  return ranges.list.map((span) => `${span.pool} ${formatRange(span)}`);
}

/** A host that has run with each of these configurations. */
function after(first: readonly PoolConfig[], ...later: (readonly PoolConfig[])[]): FormerRanges {
  const ranges = new FormerRanges(first, undefined);
  observe(ranges, undefined);
  for (const pools of later) ranges.setPools(pools);
  return ranges;
}

test('a pool keeps a removed range for as long as a VIP is in it', () => {
  const ranges = after(
    [pool('dmz', [OLD, '192.0.2.10', '2001:db8::1-2001:db8::9'])],
    [pool('dmz', ['192.0.2.1-192.0.2.2'])],
  );
  assert.equal(ranges.spanOf(ip('2001:db8::2'))?.pool, 'dmz');
  assert.deepEqual(observe(ranges, web()), ['dmz 192.0.2.3-192.0.2.10']);
  assert.equal(observe(ranges, undefined, { isListed: false }).length, 1, 'the cache may lack the Service');
  assert.deepEqual(observe(ranges, undefined), []);
});

test('a restart with edited files is like a reload', () => {
  const restarted = new FormerRanges(MOVED, after(BEFORE).saved());
  assert.equal(new FormerRanges(MOVED, restarted.saved()).spanOf(VIP)?.pool, 'dmz');
});

test('a VIP follows a renamed pool and one that covers it, but not a pool that replaces a removed one', () => {
  const poolOf = (...later: (readonly PoolConfig[])[]) => after(BEFORE, ...later).spanOf(VIP)?.pool;
  assert.equal(poolOf(MOVED, [pool('edge', ['192.0.2.20-192.0.2.29'])]), 'edge');
  assert.equal(poolOf([pool('edge', ['192.0.2.8-192.0.2.19'])]), 'edge');
  assert.equal(poolOf([...MOVED, pool('other', [VIP])]), 'other');
  assert.equal(poolOf([...MOVED, pool('other', [VIP])], [...MOVED, pool('other', ['192.0.2.99'])]), 'other');
  assert.equal(poolOf([pool('a', ['192.0.2.1']), pool('b', ['192.0.2.9'])]), 'dmz');
  const others = [pool('tenant', ['192.0.2.20-192.0.2.29'])];
  assert.deepEqual(servingPools({ pools: others, formerRanges: after(BEFORE, others).list }), others);
  assert.equal(poolOf(others, MOVED), 'dmz');
});

test('a host that joins, or that missed configurations, learns the range from the status', () => {
  const recorded = web(`pool dmz ${OLD}`);
  for (const isListed of [true, false])
    assert.deepEqual(observe(new FormerRanges(MOVED, undefined), recorded, { isListed }), [`dmz ${OLD}`]);
  const outdated = after([pool('lan', [OLD])]).saved();
  const pools = [...MOVED, pool('lan', ['192.0.2.99'])];
  assert.deepEqual(observe(new FormerRanges(pools, outdated), recorded), [`dmz ${OLD}`]);
});

test('a running host trusts a new range record only after the allocator has left it in place', () => {
  const later = { now: instant(TRUST_AFTER_MS) };
  const record = () => web(`pool dmz ${OLD}`);
  const [ranges, unchanged] = [after(MOVED), record()];
  assert.deepEqual(observe(ranges, unchanged), []);
  assert.equal(ranges.deadline(), TRUST_AFTER_MS);
  assert.deepEqual(observe(ranges, unchanged, later), [`dmz ${OLD}`]);
  assert.equal(ranges.deadline(), NEVER);

  const rewritten = after(MOVED);
  observe(rewritten, record());
  assert.deepEqual(observe(rewritten, record(), later), []);
  const allocator = after(MOVED);
  observe(allocator, unchanged, { canSeeAllocator: false });
  assert.deepEqual(observe(allocator, unchanged, { ...later, canSeeAllocator: false }), []);
});

test("neither an annotation nor a tenant's text in the condition can choose a VIP's pool", () => {
  const forged = `; source: pool secret ${OLD}.`;
  const tenant = {
    ...web(),
    annotations: { 'lbd.io/pool': 'secret' },
    conditions: { [ALLOCATED]: allocated(`The Service has ${VIP}; lbd ignores "${forged}${forged}"`) },
  };
  const pools = [...MOVED, pool('secret', ['192.0.2.99'])];
  assert.deepEqual(observe(new FormerRanges(pools, undefined), tenant), []);
  assert.deepEqual(observe(after(BEFORE, pools), tenant), [`dmz ${OLD}`]);
});

test('former ranges have a limit', () => {
  const many = Array.from({ length: MAX_FORMER_RANGES + 1 }, (_, index) => `2001:db8::${index + 1}:0`);
  assert.equal(after([pool('dmz', many)], MOVED).list.length, MAX_FORMER_RANGES);
});

test('the source record preserves the grant and the warning in the message, and can be parsed back', () => {
  const spans = [
    { pool: 'a.b-c', ...range(OLD) },
    { pool: 'v6', ...range('2001:db8::1') },
  ];
  for (const leaseMs of [3_600_000, Number.POSITIVE_INFINITY]) {
    const source = { spans, lease: { ip: VIP, server: ip('192.0.2.254'), leaseMs } };
    const before = allocated(`The Service has ${VIP} [ports TCP/80; sharing key k]; a warning.`);
    const now = allocated(withSource(before.message, sourceText(source), 1_024));
    assert.deepEqual(recordedSource({ conditions: { [ALLOCATED]: now } }), source);
    assert.equal(sharingRecordIn(now), sharingRecordIn(before));
    assert.match(now.message, /; a warning\.$/);
  }
});

test('the condition says that a range was removed from its pool, and other hosts still learn the range', () => {
  const shrunk = [pool('dmz', ['192.0.2.1-192.0.2.2'])];
  const sourceOf = (ranges: FormerRanges) =>
    sourceText({ spans: [VIP].flatMap((vip) => ranges.spanOf(vip) ?? []) });
  assert.equal(sourceOf(after(BEFORE)), `pool dmz ${OLD}`);
  const source = sourceOf(after(BEFORE, shrunk));
  assert.equal(source, 'pool dmz 192.0.2.3-192.0.2.9, which was removed from the pool');
  assert.deepEqual(observe(new FormerRanges(shrunk, undefined), web(source)), ['dmz 192.0.2.3-192.0.2.9']);
});

test('a new allocator keeps a lease record until a DHCP server responds, and drops the record of an unknown range', () => {
  const lease = `lease of ${VIP} by 192.0.2.254 for 60 s`;
  const records = new SourceRecords({ spanOf: () => undefined, leaseOf: () => undefined, cacheKey: () => 1 });
  const plain = { [ALLOCATED]: allocated(`The Service has ${VIP}`) };
  const added = records.add(plain, web(`pool dmz ${OLD}, ${lease}`), [VIP]);
  assert.equal(added[ALLOCATED]?.message, `The Service has ${VIP}; source: ${lease}.`);
});

test('a VIP in a removed range counts for the quota, and no Service gets a free address there', () => {
  const pools = [pool('dmz', ['192.0.2.20-192.0.2.29'], true, { maxPerNamespace: 1 })];
  const services = [web(), service('api'), service('named', { loadBalancerIp: '192.0.2.6' })];
  assert.deepEqual(summary(run(pools, services, { formerPoolOf: () => 'dmz' })), {
    web: `settled ${VIP}`,
    api: 'refused quota-reached',
    named: 'refused address-not-in-pool',
  });
});

/** Allocates for a Service that got `VIP` from the pool `dmz` without an annotation. Each call knows the earlier ones. */
function editsOfWeb() {
  const former = new FormerAddresses();
  const edit = (annotations: Record<string, string>, pools = [...MOVED, pool('lan', ['10.0.0.1/32'])]) => {
    const edited = service('web', { uid: 'web', status: [VIP], annotations });
    const result = run(pools, [edited], {
      formerPoolOf: () => 'dmz',
      wantsOtherPool: (each) => former.wantsOtherPool(each),
    });
    former.learn(result.allocations, new Map([[edited.key, edited]]));
    return summary(result)['web'] ?? '';
  };
  edit({}, BEFORE);
  return edit;
}

test('a Service leaves a removed range when it requests another pool, as soon as that is possible', () => {
  const request = { 'lbd.io/pool': 'lan' };
  assert.equal(editsOfWeb()(request), 'assign 10.0.0.1');
  const edit = editsOfWeb();
  assert.ok(edit(request, [...MOVED, pool('lan', ['2001:db8::/120'])]).startsWith(`settled ${VIP}`));
  assert.equal(edit(request), 'assign 10.0.0.1');
});

test('a Service stays in a removed range if it requests that pool or VIP, or has not changed its request', () => {
  assert.equal(editsOfWeb()({ 'lbd.io/pool': 'lan,dmz' }), `settled ${VIP}`);
  assert.equal(editsOfWeb()({ 'lbd.io/pool': 'lan', 'lbd.io/addresses': VIP }), `settled ${VIP}`);
  const edit = editsOfWeb();
  edit({ 'lbd.io/pool': 'lan' }, [pool('lan', [OLD])]);
  assert.equal(edit({ 'lbd.io/pool': 'lan' }), `settled ${VIP}`);
});

test('a new Service shares a VIP in a removed range, if its pool allows that', () => {
  const keyed = { annotations: { 'lbd.io/sharing-key': 'dns' } };
  const udp = { createdAt: 1, ports: [{ protocol: 'UDP', port: 53 }] };
  const gets = (rules: PoolRules, first: ServiceChange, second: ServiceChange, poolName = 'dmz') => {
    const pools = [
      pool('dmz', ['192.0.2.20-192.0.2.29', '2001:db8::/120'], true, rules),
      pool('lan', ['192.0.2.99'], false),
    ];
    const services = [service('tcp', { status: [VIP], ...first }), service('udp', { ...udp, ...second })];
    const { allocations } = run(pools, services, { formerPoolOf: () => poolName, compat: ['kube-vip'] });
    const found = allocations.find((each) => each.service.endsWith('/udp'));
    return found?.kind === 'refused' ? found.code : found?.addresses.join();
  };
  const [tenant, named, fresh] = [{ ...keyed, namespace: 'tenant' }, { loadBalancerIp: VIP }, '192.0.2.20'];
  const dual = { ...keyed, ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' } as const;
  assert.equal(gets({}, keyed, tenant), VIP);
  assert.equal(gets({}, named, named), VIP);
  assert.equal(gets({ share: 'namespace', maxPerNamespace: 1 }, keyed, keyed), VIP);
  assert.equal(gets({}, { ...dual, status: [VIP, '2001:db8::7'] }, dual), `${VIP},2001:db8::7`);

  assert.equal(gets({ share: 'namespace' }, keyed, tenant), fresh);
  assert.equal(gets({ share: 'none' }, named, named), 'address-not-in-pool');
  assert.equal(gets({ namespaces: ['default'] }, keyed, tenant), 'pool-not-permitted');
  assert.equal(gets({}, keyed, named), 'address-not-in-pool');
  assert.equal(gets({}, keyed, { ...keyed, ports: [{ protocol: 'TCP', port: 80 }] }), fresh);
  assert.equal(
    gets({}, keyed, { annotations: { ...keyed.annotations, 'lbd.io/pool': 'lan' } }),
    '192.0.2.99',
  );
  assert.equal(gets({}, keyed, keyed, 'removed'), fresh);
});

function configOf(pools: string) {
  const parsed = parseConfig(pools, 'lbd.toml', { hostName: 'h1' });
  assert.ok(parsed.ok);
  return parsed.value.config;
}

const table = (name: string, addresses: string) =>
  `[[pool]]\nname = "${name}"\naddresses = ["${addresses}"]\n`;

test('a VIP in a removed range stays active-active', () => {
  const config = configOf(`${table('dmz', '192.0.2.20')}spread = true\n`);
  const edited = { ...config, formerRanges: after(BEFORE, config.pools).list };
  assert.deepEqual(
    [config, edited].map((each) => isSpreadAddress(VIP, [web()], each)),
    [false, true],
  );
});

test('lbctl check --services warns before a VIP loses the settings of its pool', () => {
  const said = (pools: string) => {
    const user = web(`pool dmz ${OLD}`);
    const services = [{ key: user.key, service: user, foreignFinalizers: [] }];
    const view = { services, nodes: [], host: undefined } as unknown as Parameters<
      typeof describeServices
    >[1];
    return describeServices(configOf(pools), view)
      .remarks.map(({ severity, text }) => `${severity}: ${text}`)
      .join('\n');
  };
  assert.equal(said(table('edge', OLD)), 'note: 1 keeps its VIP');
  assert.match(said(table('dmz', '192.0.2.20')), /^note: .* is served with that pool's settings$/);
  assert.match(
    said(table('edge', '192.0.2.20')),
    /^warning: .* would lose the settings of pool "dmz", which is removed/,
  );
  assert.match(
    said(table('dmz', '192.0.2.20') + table('edge', OLD)),
    /^warning: .* it is in pool "edge" now$/,
  );
});
