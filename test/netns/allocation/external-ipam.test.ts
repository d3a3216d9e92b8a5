import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { createLab } from '../../support/lab/lab.ts';
import { BINARY, onNic, SKIP } from '../../support/scenario.ts';
import { storedService } from '../../support/stored-service.ts';
import { waitFor } from '../../support/wait.ts';

/** lbd with the example server of docs/external-ipam.md. */

const PAGE = readFileSync(new URL('../../../docs/external-ipam.md', import.meta.url), 'utf8');
const FILE = '/etc/lbd/addresses.csv';
const TOML = `[[pool]]
name = "web"
addresses = ["10.77.0.100-10.77.0.109"]
ipam = "csv"

[[ipam]]
name = "csv"
type = "http"
url = "http://127.0.0.1:8080"
token_file = "/etc/lbd/register.token"
owner = "edge-1"
`;

test('a Service gets a VIP once external IPAM has recorded it, and waits while that is unreachable', {
  skip: SKIP,
}, async () => {
  await using lab = await createLab({ hosts: { api: {}, h1: {} } });
  await lab.startApiServer();
  const h1 = lab.host('h1');
  await h1.writeFile('/etc/lbd/register.py', /^```python\n([^`]+)```$/m.exec(PAGE)?.[1] ?? '');
  await h1.writeFile('/etc/lbd/register.token', 'secret\n');
  await h1.writeFile(FILE, 'address,pool,owner,service,hostname\n10.77.0.100,web,printer,,\n');
  const serve = () =>
    h1.spawn(['python3', '/etc/lbd/register.py', FILE, '8080'], { env: { TOKEN: 'secret' } });
  const register = await serve();
  const lbd = await lab.startLbd('h1', { binary: BINARY, toml: TOML });
  await lab.apiServer.load([storedService('first')]);
  const { addresses } = await lab.api.waitForAddresses('first');
  assert.deepEqual(addresses, ['10.77.0.101']);
  assert.match(await h1.readFile(FILE), /^10\.77\.0\.101,web,edge-1\/[0-9a-f]{8},default\/first,/m);
  await onNic(h1, '10.77.0.101');

  register.kill('SIGKILL');
  await register.exit;
  await lab.apiServer.load([storedService('second')]);
  const waits = /^AllocationFailed: .*waiting .*csv .*failing/;
  await waitFor(async () => (await lab.api.eventsOf('second')).some((text) => waits.test(text)), {
    describe: 'the Event of the second Service',
  });
  await lbd.waitForStatus(({ problems }) => problems.some(({ text }) => text.includes('ECONNREFUSED')), {
    describe: 'the refused connection',
  });
  const { stdout } = await lbd.lbctl(['status'], { mayFail: true });
  assert.match(stdout, /ipam = "csv": .*ECONNREFUSED/);
  await onNic(h1, '10.77.0.101');

  await serve();
  // lbd retries after up to a minute.
  const second = await lab.api.waitForAddresses('second', { timeoutMs: 120_000 });
  assert.deepEqual(second.addresses, ['10.77.0.102']);
});
