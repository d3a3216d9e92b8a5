import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import type { ExternalIpamConfig } from '../../../../src/config/types.ts';
import { coveringPrefixes } from '../../../../src/ipam/external/covering.ts';
import { ownerTagOf } from '../../../../src/ipam/external/owner-tag.ts';
import type { WantedRecord } from '../../../../src/ipam/external/types.ts';
import { NetBox } from '../../../../src/ipam/io/netbox.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import { formatPrefix } from '../../../../src/lib/ip.ts';
import { NetBoxServer } from '../../../support/stand-ins/netbox.ts';
import { ip, range } from '../fixtures.ts';

const MARK = ownerTagOf('edge-1', '3f2a91c0-0000');
const POOLS = [{ name: 'web', ranges: [range('192.0.2.0/24')] }];
const TOKEN = '0123456789abcdef';

function wanted(address: string, service = 'shop/web', hostName?: string): WantedRecord {
  const how = { pool: 'web', isInUse: false, mayBeWritten: true };
  return { ip: ip(address), service: service as ServiceKey, hostName, ...how };
}

type Setup = { readonly server: NetBoxServer; readonly netbox: NetBox; readonly tokenFile: string };

function netboxTest(
  name: string,
  body: (setup: Setup) => Promise<void>,
  config: Partial<ExternalIpamConfig> = {},
  path = '',
): void {
  test(name, async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'lbd-netbox-'));
    const tokenFile = join(directory, 'token');
    writeFileSync(tokenFile, `${TOKEN}\n`, { mode: 0o600 });
    const server = new NetBoxServer();
    const url = `${await server.listen()}${path}`;
    const netbox = new NetBox(
      { name: 'netbox', type: 'netbox', url, owner: 'edge-1', tokenFile, ...config },
      MARK,
    );
    t.after(() => {
      netbox.close();
      server.close();
      rmSync(directory, { recursive: true });
    });
    await body({ server, netbox, tokenFile });
  });
}

netboxTest(
  'read() reaches NetBox when the URL ends with /api',
  async ({ server, netbox }) => {
    server.add({ address: '192.0.2.1/24' });
    const { records } = await netbox.read(POOLS);
    assert.deepEqual(
      records.map((record) => record.ip),
      ['192.0.2.1'],
    );
  },
  {},
  '/api',
);

netboxTest(
  'read() blames the URL when NetBox does not know the path',
  ({ netbox }) => assert.rejects(netbox.read(POOLS), /returned 404, so check the path in "url"/),
  {},
  '/ipam/prefixes',
);

netboxTest('read() follows all pages and knows our records by their mark', async ({ server, netbox }) => {
  server.largestPage = 7;
  for (let last = 1; last <= 20; last++)
    server.add({ address: `192.0.2.${last}/24`, description: 'printer' });
  server.add({
    address: '192.0.2.30/24',
    description: 'lbd edge-1 3f2a91c0 shop/web',
    dns_name: 'a.example',
  });
  server.add({ address: '192.0.2.31/24', description: 'lbd edge-1 ffffffff shop/web' });
  server.add({ address: '10.0.0.1/24', description: 'lbd edge-1 3f2a91c0 shop/old' });
  server.add({ address: '10.0.0.2/24' });
  server.add({ address: '192.0.2.40/24', vrf: 7 });
  server.ranges = [
    { start_address: '192.0.2.100/24', end_address: '192.0.2.110/24', mark_populated: true },
    { start_address: '192.0.2.120/24', end_address: '192.0.2.130/24', mark_populated: false },
  ];
  const { records, fullyUsedRanges } = await netbox.read(POOLS);
  assert.equal(records.length, 23);
  assert.deepEqual(
    records
      .filter(({ service }) => service !== undefined)
      .map((each) => [each.ip, each.service, each.hostName]),
    [
      ['192.0.2.30', 'shop/web', 'a.example'],
      ['10.0.0.1', 'shop/old', ''],
    ],
  );
  assert.deepEqual(fullyUsedRanges, [{ first: '192.0.2.100', last: '192.0.2.110' }]);
});

netboxTest(
  'make() writes the length of the innermost prefix, and finds the refused ones of a list',
  async ({ server, netbox }) => {
    server.prefixes = ['192.0.0.0/16', '192.0.2.0/24', '192.0.2.0/26', '10.0.0.0/8'];
    server.add({ address: '192.0.2.3/24' });
    await netbox.read(POOLS);
    const names = ['192.0.2.1', '192.0.2.2', '192.0.2.3', '192.0.2.99'];
    const refused = await netbox.create(names.map((each) => wanted(each, 'shop/web', 'web.example')));
    assert.deepEqual(
      refused.map((each) => each.ip),
      ['192.0.2.3'],
    );
    assert.match(refused[0]?.reason ?? '', /Duplicate IP address/);
    const { id, ...first } = server.records.find(({ address }) => address === '192.0.2.1/26') ?? { id: 0 };
    assert.deepEqual(first, {
      address: '192.0.2.1/26',
      status: 'active',
      description: 'lbd edge-1 3f2a91c0 shop/web',
      dns_name: 'web.example',
      vrf: null,
      tenant: { slug: 'edge' },
      tags: [{ slug: 'lbd' }],
    });
    assert.ok(server.records.some(({ address }) => address === '192.0.2.99/24'));
  },
  { tenant: 'edge', tags: ['lbd'] },
);

netboxTest(
  'make() tells a refusal that another address would meet too, and fails when it concerns all records',
  async ({ server, netbox }) => {
    await netbox.read(POOLS);
    const reason = 'tenant: Related object not found using the provided attributes';
    assert.deepEqual(await netbox.create([wanted('192.0.2.1')]), [
      { ip: '192.0.2.1', service: 'shop/web', reason, isAboutAddress: false },
    ]);
    server.requests.length = 0;
    const all = Array.from({ length: 250 }, (_, last) => wanted(`192.0.2.${last}`));
    await assert.rejects(netbox.create(all), /it refuses every record: tenant: Related object not found/);
    assert.deepEqual(server.requests, ['POST /api/ipam/ip-addresses/']);
  },
  { tenant: 'unknown' },
);

netboxTest(
  'make() stops soon when NetBox refuses all records and names none, and else finds the refused ones',
  async ({ server, netbox }) => {
    await netbox.read(POOLS);
    const all = Array.from({ length: 100 }, (_, last) => wanted(`192.0.2.${last}`));
    server.refusesByScript = () => true;
    server.requests.length = 0;
    await assert.rejects(netbox.create(all), /it refuses every record: Ask the network team\.$/);
    assert.equal(server.requests.filter((request) => request.startsWith('POST')).length, 4);

    // One in each half.
    const wrong = ['192.0.2.7', '192.0.2.70'];
    server.refusesByScript = (address) => wrong.includes(address);
    const refused = await netbox.create(all);
    assert.deepEqual(
      refused.map(({ ip: address, reason }) => `${address} ${reason}`),
      wrong.map((address) => `${address} Ask the network team.`),
    );
    assert.equal(new Set(server.records.map(({ address }) => address)).size, 98);
    assert.equal(server.records.length, 98);
  },
);

for (const version of ['4.6', '4.7'] as const)
  netboxTest(
    `make() finds the refused records in the answer of NetBox ${version}`,
    async ({ server, netbox }) => {
      server.version = version;
      for (const last of [3, 7]) server.add({ address: `192.0.2.${last}/24` });
      await netbox.read(POOLS);
      server.requests.length = 0;
      const all = Array.from({ length: 9 }, (_, last) => wanted(`192.0.2.${last}`));
      const refused = await netbox.create(all);
      assert.deepEqual(
        refused.map(({ ip: address, reason }) => `${address} ${reason}`),
        [3, 7].map(
          (last) => `192.0.2.${last} address: Duplicate IP address found in global table: 192.0.2.${last}/32`,
        ),
      );
      assert.equal(server.records.length, 9);
      assert.equal(server.requests.filter((request) => request.startsWith('POST')).length, 2);
    },
  );

netboxTest(
  'before NetBox 4.3 each IP range is taken, except for one around a pool',
  async ({ server, netbox }) => {
    const pools = [...POOLS, { name: 'small', ranges: [range('10.0.0.8/30')] }];
    server.ranges = [
      { start_address: '192.0.2.100/24', end_address: '192.0.2.110/24' },
      { start_address: '10.0.0.0/24', end_address: '10.0.0.20/24' },
    ];
    assert.deepEqual((await netbox.read(pools)).fullyUsedRanges, [
      { first: '192.0.2.100', last: '192.0.2.110' },
    ]);
  },
);

netboxTest(
  'rename() and remove() tell why NetBox refuses to change one record',
  async ({ server, netbox }) => {
    server.add({ address: '192.0.2.1/24', description: 'lbd edge-1 3f2a91c0 shop/old' });
    const [record] = (await netbox.read(POOLS)).records;
    assert.ok(record !== undefined);
    server.requiredField = 'owner';
    server.protection = 'Deletion is prevented by a protection rule: status is not deprecated';
    assert.equal(await netbox.update(record, wanted('192.0.2.1')), "Missing required custom field 'owner'.");
    assert.equal(await netbox.remove(record), server.protection);
  },
);

netboxTest(
  'rename() and remove() leave a record that has another mark by now',
  async ({ server, netbox }) => {
    for (const last of [1, 2, 3])
      server.add({ address: `192.0.2.${last}/24`, description: 'lbd edge-1 3f2a91c0 shop/old' });
    const { records } = await netbox.read(POOLS);
    const [first, second, third] = records;
    assert.ok(first !== undefined && second !== undefined && third !== undefined);
    server.records = server.records.map((each) =>
      each.id === third.id ? { ...each, description: 'mine' } : each,
    );
    await netbox.update(first, wanted('192.0.2.1'));
    await netbox.remove(second);
    await netbox.remove(second);
    await netbox.remove(third);
    await netbox.update(third, wanted('192.0.2.3'));
    assert.deepEqual(server.records.map(({ description }) => description).sort(), [
      'lbd edge-1 3f2a91c0 shop/web',
      'mine',
    ]);
  },
);

netboxTest('a refused token is told without the token', async ({ server, netbox, tokenFile }) => {
  server.authorization = 'Token other';
  const isSafe = (error: Error) => {
    assert.match(error.message, /403, so the token is wrong or lacks a permission: .*\(removed\)/);
    assert.ok(!error.message.includes(TOKEN));
    return true;
  };
  await assert.rejects(netbox.read(POOLS), isSafe);
  for (const repeated of [
    btoa(`Token ${TOKEN}`),
    encodeURIComponent(TOKEN),
    JSON.stringify({ a: `x${TOKEN}` }),
  ]) {
    server.failure = { status: 502, text: `${'a b '.repeat(70)}${repeated}` };
    await assert.rejects(netbox.read(POOLS), (error: Error) => {
      assert.ok(!error.message.includes(repeated.slice(6, 14)), error.message);
      return true;
    });
  }
  server.failure = undefined;
  writeFileSync(tokenFile, 'nbt_abc.def\n');
  server.authorization = 'Bearer nbt_abc.def';
  assert.deepEqual((await netbox.read(POOLS)).records, []);
  writeFileSync(tokenFile, 'two words\n');
  await assert.rejects(netbox.read(POOLS), /expected one token of ASCII characters/);
});

netboxTest('no text of a record has the token', async ({ server, netbox }) => {
  server.add({ address: '192.0.2.1/24', description: `made with ${TOKEN}` });
  const { records } = await netbox.read(POOLS);
  assert.deepEqual(
    records.map(({ text }) => text),
    ['made with (removed)'],
  );
});

netboxTest('read() refuses answers that are not those of NetBox', async ({ server, netbox }) => {
  for (const [text, expected] of [
    ['<html>', /expected JSON/],
    ['{}', /is this the URL of NetBox/],
    [`{"results":[0${',0'.repeat(1_000_000)}]}`, /did not return a list of at most 1000 records/],
    [`"${'x'.repeat(17 * 1_024 * 1_024)}"`, /a response of more than 16777216 bytes/],
  ] as const) {
    server.failure = { status: 200, text };
    await assert.rejects(netbox.read(POOLS), expected);
  }
});

test('coveringPrefixes() covers a range with at most two prefixes', () => {
  for (const [text, ...prefixes] of [
    ['192.0.2.0/24', '192.0.2.0/24'],
    ['192.0.2.7', '192.0.2.7/32'],
    ['10.127.255.255-10.128.0.0', '10.127.255.255/32', '10.128.0.0/32'],
    ['192.0.2.10-192.0.2.50', '192.0.2.0/27', '192.0.2.32/27'],
    ['2001:db8::/64', '2001:db8::/64'],
  ] as const)
    assert.deepEqual(coveringPrefixes(range(text)).map(formatPrefix), prefixes);
});

netboxTest(
  'make() does not fail for all Services because NetBox refuses the host names of some',
  async ({ netbox }) => {
    await netbox.read(POOLS);
    const refused = await netbox.create(
      [1, 2].map((last) => wanted(`192.0.2.${last}`, `tenant/s${last}`, 'a.invalid')),
    );
    assert.deepEqual(
      refused.map(({ service }) => service),
      ['tenant/s1', 'tenant/s2'],
    );
  },
);
