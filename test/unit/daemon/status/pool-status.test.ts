import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PoolConfig } from '../../../../src/config/types.ts';
import { ControlRefusal } from '../../../../src/daemon/messages/control-refusal.ts';
import {
  MAX_LISTED_ADDRESSES,
  type PoolSources,
  poolsDocument,
} from '../../../../src/daemon/status/pool-status.ts';
import { FormerAddresses, keptAddressTest } from '../../../../src/ipam/former-addresses.ts';
import type { AddressAvailability } from '../../../../src/ipam/types.ts';
import type { Service } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';
import { ip, pool, range, run, service } from '../../ipam/fixtures.ts';

const MINUTE_MS = 60_000;
const HOST = { host: 'edge-1', allocator: { holder: 'edge-1', self: true } };
const PRINTER = 'a printer answers for it';

/** 192.0.2.0/28 with each kind of address that is not free, and a v6 range. */
const PUBLIC = pool('public', ['192.0.2.0/28', '2001:db8::/64'], true, {
  exclude: [range('192.0.2.12-192.0.2.13')],
  avoidBuggyIps: true,
  keepReleasedMs: 60 * MINUTE_MS,
  reserve: {
    'default/old': [ip('192.0.2.1')],
    'shop/api': [ip('192.0.2.9'), ip('2001:db8::9')],
    'default/ftp': [ip('192.0.2.10')],
    'default/printer': [ip('192.0.2.11')],
  },
});
const POOLS: readonly PoolConfig[] = [
  PUBLIC,
  pool('shop', ['198.51.100.0/30'], false, { namespaces: ['shop'] }),
];
const SERVICES = [
  service('web', {
    status: ['192.0.2.1', '2001:db8::'],
    ipFamilies: ['IPv4', 'IPv6'],
    ipFamilyPolicy: 'RequireDualStack',
  }),
  service('ftp', { status: ['192.0.2.2'] }),
  // It belongs to another controller, which wrote this status.
  service('other', { status: ['192.0.2.3'], loadBalancerClass: 'other' }),
];
const TAKEN = new Set<Ip>([ip('192.0.2.4'), ip('192.0.2.11')]);

/** What the daemon has after it allocated addresses to `services`. */
function sources(services: readonly Service[], change: Partial<PoolSources> = {}): PoolSources {
  const gone = { service: service('gone').key, uid: undefined, addresses: [ip('192.0.2.5')] };
  const former = new FormerAddresses([{ ...gone, releasedAt: instant(0) }]);
  const releaseOf = (address: Ip) => former.releaseOf(address, instant(12 * MINUTE_MS), () => true);
  const availabilityOf = (address: Ip): AddressAvailability =>
    TAKEN.has(address) ? { kind: 'blocked', reason: PRINTER } : { kind: 'usable' };
  const { allocations, usage, ledger } = run(POOLS, services, { former, releaseOf, availabilityOf });
  return {
    ledger,
    usage: usage.map(({ name }) => ({
      blocked: name === 'public' ? [...TAKEN].map((each) => ({ ip: each, reason: PRINTER })) : [],
    })),
    ipamAddresses: [],
    readAgoMs: () => undefined,
    services: new Map(services.map((each) => [each.key, each])),
    allocations,
    former: former.all(),
    releaseOf,
    isKept: keptAddressTest(ledger.pools, releaseOf, former),
    modeOf: () => undefined,
    ...change,
  };
}

test('poolsDocument() gives each family of a pool its mode, if that is known', () => {
  const modeOf: PoolSources['modeOf'] = ({ name }, family) =>
    name === 'shop' ? undefined : family === 'v4' ? 'layer2' : 'routed';
  const { pools } = poolsDocument(sources(SERVICES, { modeOf }), HOST);
  assert.deepEqual(
    pools.map(({ families }) => families.map(({ mode }) => mode)),
    [['layer2', 'routed'], [undefined]],
  );
});

test('poolsDocument() counts the addresses of each family by their state', () => {
  const { pools, addresses, ...head } = poolsDocument(sources(SERVICES), HOST);
  assert.deepEqual(head, { version: 1, ...HOST });
  assert.equal(addresses, undefined);
  assert.deepEqual(pools, [
    {
      name: 'public',
      addresses: ['192.0.2.0/28', '2001:db8::/64'],
      autoAssign: true,
      families: [
        // Free are .6, .7, .8, .14 and .15.
        { family: 'v4', size: '16', used: 3, reserved: 2, kept: 1, taken: 2, free: '5' },
        {
          family: 'v6',
          size: String(1n << 64n),
          used: 1,
          reserved: 1,
          kept: 0,
          taken: 0,
          free: String((1n << 64n) - 2n),
        },
      ],
    },
    {
      name: 'shop',
      addresses: ['198.51.100.0/30'],
      autoAssign: false,
      audience: 'namespace shop',
      families: [{ family: 'v4', size: '4', used: 0, reserved: 0, kept: 0, taken: 0, free: '4' }],
    },
  ]);
});

test('as many new Services get an address as poolsDocument() calls free', () => {
  const fresh = Array.from({ length: 8 }, (_, index) => service(`new-${index}`, { createdAt: 1 }));
  const { allocations, ...rest } = sources([...SERVICES, ...fresh]);
  const given = allocations.filter((each) => each.kind === 'assign');
  assert.equal(given.length, 5);
  const [full] = poolsDocument({ allocations, ...rest }, HOST).pools;
  assert.deepEqual(
    full?.families.map(({ used, free }) => [used, free]),
    [
      [8, '0'],
      [1, String((1n << 64n) - 2n)],
    ],
  );
});

test('poolsDocument() lists the addresses of one pool that are not free, and why', () => {
  const { pools, addresses } = poolsDocument(sources(SERVICES), HOST, 'public');
  assert.deepEqual(
    pools.map(({ name }) => name),
    ['public'],
  );
  const never = 'does not exist yet as a LoadBalancer';
  const released = { agoMs: 12 * MINUTE_MS, keptForMs: 48 * MINUTE_MS };
  assert.deepEqual(addresses, [
    { ip: '192.0.2.4', state: 'taken', services: [], reason: PRINTER },
    { ip: '192.0.2.5', state: 'kept', services: ['default/gone'], released },
    { ip: '192.0.2.9', state: 'reserved', services: ['shop/api'], reason: never },
    { ip: '192.0.2.10', state: 'reserved', services: ['default/ftp'], reason: 'default/ftp has 192.0.2.2' },
    { ip: '192.0.2.11', state: 'taken', services: ['default/printer'], reason: PRINTER },
    { ip: '2001:db8::9', state: 'reserved', services: ['shop/api'], reason: never },
    { ip: '192.0.2.1', state: 'used', services: ['default/web'], reason: 'reserved for default/old' },
    { ip: '192.0.2.2', state: 'used', services: ['default/ftp'] },
    { ip: '192.0.2.3', state: 'used', services: ['default/other'] },
    { ip: '2001:db8::', state: 'used', services: ['default/web'] },
  ]);
});

test('poolsDocument() does not list an address as kept that the quota has freed', () => {
  const pools = [
    pool('small', ['192.0.2.0/30'], true, { keepReleasedMs: 60 * MINUTE_MS, maxPerNamespace: 1 }),
  ];
  const former = new FormerAddresses(
    [1, 2].map((at) => {
      const addresses = [ip(`192.0.2.${at}`)];
      return { service: service(`gone${at}`).key, uid: undefined, addresses, releasedAt: instant(at) };
    }),
  );
  const releaseOf = (address: Ip) => former.releaseOf(address, instant(MINUTE_MS), () => true);
  const { ledger } = run(pools, []);
  const isKept = keptAddressTest(ledger.pools, releaseOf, former);
  const change = { ledger, usage: [], former: former.all(), releaseOf, isKept };
  const { addresses } = poolsDocument(sources([], change), HOST, 'small');
  assert.deepEqual(
    addresses?.map((each) => [each.ip, each.state]),
    [['192.0.2.2', 'kept']],
  );
});

test('poolsDocument() counts an address that an external IPAM assigned elsewhere as taken, unless a Service has it', () => {
  const reason = 'netbox has it: "camera"';
  const registered = ['192.0.2.1', '192.0.2.6'].map((each) => ({ ip: ip(each), reason }));
  const [before, after] = [[], registered].map((each) =>
    poolsDocument(sources(SERVICES, { ipamAddresses: each }), HOST, 'public'),
  );
  const [old, now] = [before, after].map((each) => each?.pools[0]?.families[0]);
  assert.deepEqual([Number(now?.free), now?.taken], [Number(old?.free) - 1, Number(old?.taken) + 1]);
  assert.deepEqual(
    after?.addresses?.filter((each) => each.reason === reason),
    [{ ip: '192.0.2.6', state: 'taken', services: [], reason }],
  );
});

test('poolsDocument() names the external IPAM of a pool, and when this host read it', () => {
  const { ledger } = run([pool('p', ['192.0.2.0/28'], true, { externalIpam: 'netbox' })], []);
  const registerAfter = (agoMs: number | undefined) => {
    const document = poolsDocument(sources([], { ledger, readAgoMs: () => agoMs }), HOST);
    return document.pools[0]?.register;
  };
  assert.deepEqual(registerAfter(12_000), { name: 'netbox', readAgoMs: 12_000 });
  assert.deepEqual(registerAfter(undefined), { name: 'netbox' });
});

test('poolsDocument() says which addresses are not in a status yet', () => {
  const { addresses = [] } = poolsDocument(sources([service('new')]), HOST, 'public');
  const reason = 'not in the status of the Service yet';
  assert.deepEqual(
    addresses.filter(({ state }) => state === 'used'),
    [{ ip: '192.0.2.2', state: 'used', services: ['default/new'], reason }],
  );
});

test('poolsDocument() lists at most 1,000 addresses of a pool, first those without a Service', () => {
  const many = Array.from({ length: 1_200 }, (_, index) =>
    service(`s${index}`, { status: [`2001:db8::1:${index.toString(16)}`], ipFamilies: ['IPv6'] }),
  );
  const { addresses = [], addressCount } = poolsDocument(sources(many), HOST, 'public');
  assert.equal(addresses.length, MAX_LISTED_ADDRESSES);
  assert.equal(addressCount, 1_200 + 7);
  assert.equal(
    addresses.findIndex(({ state }) => state === 'used'),
    7,
  );
  assert.equal(addresses.at(-1)?.ip, `2001:db8::1:${(MAX_LISTED_ADDRESSES - 8).toString(16)}`);
});

test('poolsDocument() names the pools when it is asked for another one', () => {
  assert.throws(
    () => poolsDocument(sources(SERVICES), HOST, 'publik'),
    (error) =>
      error instanceof ControlRefusal &&
      error.message === 'pool "publik" not found; configured pools: "public", "shop"',
  );
});

test('poolsDocument() caps the free addresses at max_leases', () => {
  const home = pool('home', ['192.0.2.0/24'], true, { maxLeases: 3 });
  const services = [service('web', { status: ['192.0.2.57'] })];
  const { ledger, allocations } = run([home], services);
  const { pools } = poolsDocument({ ...sources([]), ledger, allocations, usage: [] }, HOST);
  assert.equal(pools[0]?.families[0]?.free, '2');
});

test('poolsDocument() counts the address that Services share with the host as free', () => {
  const own = pool('own', ['192.0.2.7'], true, { isOfHost: true });
  const { ledger, allocations } = run([own], [service('web', { status: ['192.0.2.7'] })]);
  const { pools } = poolsDocument({ ...sources([]), ledger, allocations, usage: [] }, HOST);
  assert.deepEqual([pools[0]?.families[0]?.used, pools[0]?.families[0]?.free], [1, '1']);
});
