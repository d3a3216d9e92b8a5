import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderPools } from '../../../../src/cli/commands/pools.ts';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import type { FamilyCounts, PoolAddressStatus, PoolsDocument } from '../../../../src/daemon/types.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { listen } from '../support/fake-daemon.ts';
import { ip } from '../support/status-document.ts';
import { testIo } from '../support/test-io.ts';

const NONE = { used: 0, reserved: 0, kept: 0, taken: 0 };
const V4: FamilyCounts = {
  ...NONE,
  family: 'v4',
  size: '64',
  used: 41,
  free: '16',
  reserved: 1,
  kept: 1,
  taken: 4,
};
const V6: FamilyCounts = {
  ...NONE,
  family: 'v6',
  size: String(1n << 64n),
  used: 3,
  free: String((1n << 64n) - 3n),
};

function documentOf(change: Partial<PoolsDocument> = {}): PoolsDocument {
  return {
    version: 1,
    host: 'edge-1',
    allocator: { holder: 'edge-1', self: true },
    pools: [
      { name: 'public', addresses: ['203.0.113.0/26'], autoAssign: true, families: [V4] },
      {
        name: 'shop',
        addresses: ['198.51.100.0/27', '2001:db8:5::/64'],
        autoAssign: false,
        audience: 'namespaces shop, shop-*',
        families: [{ ...V4, ...NONE, free: '0' }, V6],
      },
    ],
    ...change,
  };
}

function lines(document: PoolsDocument): readonly string[] {
  return renderPools(document, plainPaint).split('\n');
}

const MINUTE_MS = 60_000;
const ADDRESSES: readonly PoolAddressStatus[] = [
  {
    ip: ip('203.0.113.9'),
    state: 'reserved',
    services: ['shop/api'],
    reason: 'does not exist yet as a LoadBalancer',
  },
  {
    ip: ip('203.0.113.17'),
    state: 'taken',
    services: [],
    reason: '02:00:00:00:00:01 answers for 203.0.113.17 on eth0',
  },
  {
    ip: ip('203.0.113.20'),
    state: 'kept',
    services: ['shop/old'],
    released: { agoMs: 12 * MINUTE_MS, keptForMs: 48 * MINUTE_MS },
  },
  { ip: ip('203.0.113.1'), state: 'used', services: ['dns/tcp', 'dns/udp'] },
];

test('lbctl pools has a line for each family of a pool', () => {
  assert.deepEqual(lines(documentOf()), [
    'POOL    FAMILY  USED  FREE      RESERVED  TAKEN  FOR',
    'public  v4      41    16        2         4      everyone',
    'shop    v4      0     0 (full)  -         -      namespaces shop, shop-*; only Services that request it',
    '        v6      3     2^64      -         -',
    '',
  ]);
  const [pool = assert.fail()] = documentOf().pools;
  const read = { ...pool, register: { name: 'netbox', readAgoMs: 12_000 } };
  const unread = { ...pool, register: { name: 'netbox' } };
  assert.deepEqual(lines(documentOf({ pools: [read, unread] })).slice(1, 3), [
    'public  v4      41    16    2         4      everyone; netbox, read 12s ago',
    'public  v4      41    16    2         4      everyone; netbox',
  ]);
  assert.deepEqual(lines(documentOf({ pools: [] })), [
    'No pool is configured: add a [[pool]] with addresses.',
    '',
  ]);
});

test('lbctl pools NAME lists addresses with their state', () => {
  assert.deepEqual(lines(documentOf({ addresses: ADDRESSES, addressCount: 4 })), [
    'ADDRESS       STATE     SERVICE           REASON',
    '203.0.113.9   reserved  shop/api          does not exist yet as a LoadBalancer',
    '203.0.113.17  taken     -                 02:00:00:00:00:01 answers for 203.0.113.17 on eth0',
    '203.0.113.20  kept      shop/old          released 12m ago, free in 48m',
    '203.0.113.1   used      dns/tcp, dns/udp',
    '',
  ]);
  assert.deepEqual(lines(documentOf({ addresses: [], addressCount: 0 })), [
    'All addresses in the pool are free.',
    '',
  ]);
});

test('lbctl pools NAME counts the addresses that lbd did not list', () => {
  const shown = lines(documentOf({ addresses: ADDRESSES, addressCount: 216 }));
  assert.deepEqual(shown.slice(5), ['and 212 more', '']);
});

test('lbctl pools names the allocator on every other host', () => {
  const on = (holder: string | undefined) =>
    lines(documentOf({ allocator: { holder, self: false } })).slice(4);
  assert.deepEqual(on('edge-2'), [
    '',
    'The allocator is edge-2. Run lbctl there to see every address that is in use.',
    '',
  ]);
  assert.deepEqual(on(undefined), [
    '',
    'There is no allocator at the moment. edge-1 may not know every address that is in use.',
    '',
  ]);
});

test("lbctl pools requests the pool by name, and prints the JSON or the daemon's error", async (context) => {
  const asked: (string | undefined)[] = [];
  const socket = await listen(context, ({ url }, response) => {
    asked.push(url);
    const isKnown = url?.endsWith('=a%26b') !== true;
    response
      .writeHead(isKnown ? 200 : 404)
      .end(JSON.stringify(isKnown ? documentOf() : { error: 'no pool' }));
  });
  const run = async (...args: readonly string[]) => {
    const io = testIo();
    return { status: await lbctl(['-s', socket, 'pools', ...args], io), io };
  };
  const { io, status } = await run('--json');
  assert.equal(status, 0);
  assert.deepEqual(JSON.parse(io.stdout()), documentOf());
  const refused = await run('a&b');
  assert.equal(refused.status, 1);
  assert.match(refused.io.stderr(), /no pool/);
  assert.deepEqual(asked, ['/v1/pools', '/v1/pools?name=a%26b']);
});
