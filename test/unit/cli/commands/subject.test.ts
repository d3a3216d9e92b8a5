import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withBareIp } from '../../../../src/cli/commands/subject.ts';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { listen, temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';

test('withBareIp() finds the IP in what curl, ss, ip and kubectl print', () => {
  const forms = {
    '192.0.2.10': [
      '192.0.2.10',
      ' 192.0.2.10 ',
      '192.0.2.10:80',
      '192.0.2.10:https',
      '192.0.2.10:80/TCP',
      '192.0.2.10%eth0:53',
      '192.0.2.10/32',
      '192.0.2.10/24',
      '192.0.2.10/healthz',
      'http://192.0.2.10',
      'HTTPS://admin@192.0.2.10:8443/a@b?c=192.0.2.99#d',
    ],
    '2001:db8::a': [
      '2001:DB8:0::A',
      '[2001:db8::a]',
      '[2001:db8::a]:80',
      '2001:db8::a/128',
      'http://[2001:db8::a]:80/',
    ],
    '2001:db8::a:80': ['2001:db8::a:80'],
  };
  for (const [ip, texts] of Object.entries(forms))
    for (const text of texts) assert.equal(withBareIp(text), ip, text);
});

test('withBareIp() leaves names and invalid addresses unchanged', () => {
  const names = ['web', 'shop/web', 'svc/web', '10/web', 'edge-1.example', 'http://web.example/'];
  for (const text of [...names, '192.0.2.010:80', '192.0.2.256/32', '192.0.2.1-192.0.2.9', ''])
    assert.equal(withBareIp(text), text);
});

test('withBareIp() does not take a subnet for its first address', () => {
  for (const subnet of ['192.0.2.0/24', '2001:db8::/64']) assert.equal(withBareIp(subnet), subnet);
});

for (const command of ['explain', 'doctor', 'events', 'forget']) {
  test(`lbctl ${command} asks lbd about the bare IP of a URL`, async (context) => {
    const queries: string[] = [];
    const socket = await listen(context, (request, response) => {
      queries.push(...new URLSearchParams(request.url?.split('?')[1]).values());
      response.writeHead(409).end('{"error":"refused"}');
    });
    const io = testIo({ env: { LBD_SOCKET: socket, PATH: temporaryDirectory(context) } });
    await lbctl([command, 'http://192.0.2.10:8080/'], io);
    assert.ok(queries.includes('192.0.2.10'), queries.join(' '));
  });
}

test('lbctl events --json prints an empty list for a subnet, and exits with 0', async (context) => {
  const socket = await listen(context, (_request, response) => {
    response.end(JSON.stringify({ version: 1, host: 'edge-1', events: [], reachesMs: 0 }));
  });
  const io = testIo({ env: { LBD_SOCKET: socket, PATH: temporaryDirectory(context) } });
  assert.equal(await lbctl(['events', '--json', '192.0.2.0/24'], io), 0);
  assert.deepEqual(JSON.parse(io.stdout()).events, []);
});
