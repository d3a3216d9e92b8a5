import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { type TestContext, test } from 'node:test';
import { ownerTagOf } from '../../../../src/ipam/external/owner-tag.ts';
import type { WantedRecord } from '../../../../src/ipam/external/types.ts';
import { GenericIpamClient } from '../../../../src/ipam/io/generic-ipam-client.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import { compareIps } from '../../../../src/lib/ip.ts';
import { ip, range } from '../../../unit/ipam/fixtures.ts';

const PAGE = readFileSync(new URL('../../../../docs/external-ipam.md', import.meta.url), 'utf8');
const POOLS = [{ name: 'web', ranges: [range('192.0.2.0/24')] }];

function wanted(address: string, service: string): WantedRecord {
  const how = { pool: 'web', isInUse: false, mayBeWritten: true };
  return { ip: ip(address), service: service as ServiceKey, hostName: undefined, ...how };
}

test('the example server of docs/external-ipam.md keeps the records of lbd in its CSV file', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-register-'));
  const [program, file, tokenFile] = ['register.py', 'addresses.csv', 'token'].map((name) =>
    join(directory, name),
  );
  assert.ok(program !== undefined && file !== undefined && tokenFile !== undefined);
  writeFileSync(program, /^```python\n([^`]+)```$/m.exec(PAGE)?.[1] ?? '');
  writeFileSync(file, 'address,pool,owner,service,hostname\n192.0.2.1,web,"printer, 3rd floor",,\n');
  writeFileSync(tokenFile, 'secret\n', { mode: 0o600 });
  const server = spawn('python3', [program, file, '0'], {
    env: { ...process.env, TOKEN: 'secret' },
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  const ended = once(server, 'exit');
  const [line] = await once(createInterface({ input: server.stdout }), 'line');
  const url = `http://127.0.0.1:${/\d+/.exec(String(line))?.[0]}`;
  const mark = ownerTagOf('edge-1', '3f2a91c0-0000');
  const register = new GenericIpamClient(
    { name: 'csv', type: 'http', url, owner: 'edge-1', tokenFile },
    mark,
  );
  t.after(async () => {
    register.close();
    server.kill();
    await ended;
    rmSync(directory, { recursive: true });
  });
  const refused = await register.create([wanted('192.0.2.1', 'shop/web'), wanted('192.0.2.2', 'shop/web')]);
  const reason = '"taken by printer, 3rd floor"';
  assert.deepEqual(refused, [{ ip: '192.0.2.1', service: 'shop/web', reason, isAboutAddress: true }]);
  await register.create([wanted('192.0.2.2', 'shop/web'), wanted('2001:db8::1', 'shop/web')]);
  // The server writes them in the order in which the parallel requests came.
  const records = (await register.read(POOLS)).records.toSorted((left, right) =>
    compareIps(left.ip, right.ip),
  );
  assert.deepEqual(
    records.map((record) => [record.ip, record.service, record.text]),
    [
      ['192.0.2.1', undefined, 'printer, 3rd floor'],
      ['192.0.2.2', 'shop/web', 'edge-1/3f2a91c0 shop/web'],
      ['2001:db8::1', 'shop/web', 'edge-1/3f2a91c0 shop/web'],
    ],
  );
  const [printer, web, other] = records;
  assert.ok(printer !== undefined && web !== undefined && other !== undefined);
  await register.update(web, wanted('192.0.2.2', 'shop/api'));
  for (const record of [printer, other, other]) await register.remove(record);
  assert.deepEqual(readFileSync(file, 'utf8').trim().split(/\r?\n/).sort(), [
    '192.0.2.1,web,"printer, 3rd floor",,',
    '192.0.2.2,web,edge-1/3f2a91c0,shop/api,',
    'address,pool,owner,service,hostname',
  ]);
});

/** Reads two pools from a server that answers with `list` for each. */
async function readFrom(list: readonly unknown[], t: TestContext) {
  const server = createServer((_, response) => response.end(JSON.stringify(list))).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const config = { name: 'csv', type: 'http', url, owner: 'edge-1' } as const;
  const register = new GenericIpamClient(config, ownerTagOf('edge-1', '3f2a91c0-0000'));
  t.after(() => {
    register.close();
    server.close();
  });
  const { records } = await register.read([...POOLS, { name: 'more', ranges: [range('198.51.100.0/24')] }]);
  return records.map((record) => [record.ip, record.service]);
}

test('GenericIpamClient lists each address once, even if the server ignores the pool parameter', async (t) => {
  const web = { address: '192.0.2.2', owner: 'edge-1/3f2a91c0', service: 'shop/web' };
  const printer = { address: '192.0.2.3', owner: 'printer' };
  const claimed = { ...printer, owner: web.owner, service: 'shop/api' };
  const expected = [
    ['192.0.2.2', 'shop/web'],
    ['192.0.2.3', undefined],
  ];
  assert.deepEqual(await readFrom([web, printer, claimed], t), expected);
});

test('GenericIpamClient does not treat an address as free because of a different notation', async (t) => {
  const written = [' 192.0.2.5\r', '2001:DB8:0::5'].map((address) => ({ address, owner: 'printer' }));
  assert.deepEqual(await readFrom(written, t), [
    ['192.0.2.5', undefined],
    ['2001:db8::5', undefined],
  ]);
  await assert.rejects(
    readFrom([{ address: '192.0.2.0/28' }], t),
    /expected an IP address.*192\.0\.2\.0\/28/,
  );
});

test('GenericIpamClient limits the refusal of a host name to that Service', async (t) => {
  const server = createServer((_, response) => response.writeHead(422).end()).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const register = new GenericIpamClient(
    { name: 'csv', type: 'http', url, owner: 'edge-1' },
    ownerTagOf('edge-1', '3f2a91c0-0000'),
  );
  t.after(() => {
    register.close();
    server.close();
  });
  const plain = wanted('192.0.2.1', 'tenant/web');
  const [refused] = await register.create([{ ...plain, hostName: 'not-allowed.example' }]);
  assert.deepEqual([refused?.service, refused?.isAboutAddress], ['tenant/web', false]);
  await assert.rejects(register.create([plain]), /422/);
});
