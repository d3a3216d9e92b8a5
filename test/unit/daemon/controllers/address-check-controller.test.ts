import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { parseCheckUrl } from '../../../../src/config/check-url.ts';
import { AddressCheckController } from '../../../../src/daemon/controllers/address-check-controller.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { fail } from '../../../../src/lib/result.ts';
import { bootTimeMs } from '../../../../src/sys/clock.ts';
import { CertificateAuthority } from '../../../support/apiserver/certificates.ts';
import { waitFor } from '../../../support/wait.ts';

test('a shorter timeout applies at once, even while the server hangs', async (t) => {
  const server = createServer().listen(0, '127.0.0.1');
  t.after(() => server.close().closeAllConnections());
  await once(server, 'listening');
  const check = parseCheckUrl(`http://:${(server.address() as AddressInfo).port}/`);
  assert.ok(check.ok);
  const address = { name: 'dns', ips: ['10.0.0.1' as Ip], hosts: [], check: check.value, timeoutMs: 60_000 };
  const config = (timeoutMs: number) => ({
    addresses: [{ ...address, timeoutMs }],
    host: { name: 'one', node: 'one' },
  });
  const changed = Promise.withResolvers<void>();
  const service = new AddressCheckController({
    config: config(60_000),
    isHeld: () => true,
    isRouted: () => false,
    getCredentials: async () => fail('there is no kubeconfig'),
    onChange: () => {
      if (service.advertised().get('dns') === 'late') changed.resolve();
    },
    logger: SILENT_LOGGER,
  });
  t.after(() => service.close());
  const asked = once(server, 'request');
  service.start();
  await asked;
  assert.equal(service.advertised().get('dns'), 'able');
  service.reconfigure(config(1_000));
  await changed.promise;
  // After 10 s, lbd gives the request up, with another reason.
  assert.match(service.reason('dns') ?? '', /^no response for [\d.]+ s$/);
});

test("status warns about a certificate that the VIP's clients would reject", async (t) => {
  const pair = CertificateAuthority.create('kubernetes').server(['10.0.0.1']);
  const server = createSecureServer({ cert: pair.certPem, key: pair.keyPem }, (_, response) =>
    response.end(),
  );
  t.after(() => server.close().closeAllConnections());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const check = parseCheckUrl(`https://:${(server.address() as AddressInfo).port}/`);
  assert.ok(check.ok);
  const ips = ['10.0.0.1', '10.0.0.2'] as Ip[];
  const address = { name: 'control-plane', ips, hosts: [], check: check.value, timeoutMs: 1_000 };
  const service = new AddressCheckController({
    config: { addresses: [address], host: { name: 'one', node: 'one' } },
    isHeld: () => true,
    isRouted: () => false,
    getCredentials: async () => fail('there is no kubeconfig'),
    onChange: () => {},
    logger: SILENT_LOGGER,
  });
  t.after(() => service.close());
  service.start();
  await waitFor(async () => service.problems().length > 0, { describe: 'a warning' });
  assert.deepEqual(
    service.problems().map(({ text }) => text),
    [`control-plane: the certificate at ${check.value.text} on this host is not valid for 10.0.0.2`],
  );
});

test('status and the log report a check that passes only on a 401, and its recovery', async (t) => {
  let [status, requests] = [401, 0];
  const server = createServer((_, response) => {
    requests += 1;
    response.writeHead(status).end();
  });
  t.after(() => server.close().closeAllConnections());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const check = parseCheckUrl(`http://:${(server.address() as AddressInfo).port}/`);
  assert.ok(check.ok);
  const address = { name: 'web', ips: ['10.0.0.1' as Ip], hosts: [], check: check.value, timeoutMs: 1_000 };
  /** The number of problems, as the daemon finds it after each notice. */
  const counts: number[] = [];
  const problemsChanged = () => queueMicrotask(() => counts.push(service.problems().length));
  const service = new AddressCheckController({
    config: { addresses: [address], host: { name: 'one', node: 'one' } },
    isHeld: () => false,
    isRouted: () => false,
    getCredentials: async () => fail('there is no kubeconfig'),
    onChange: () => {},
    logger: { ...SILENT_LOGGER, problemsChanged },
  });
  t.after(() => service.close());
  service.start();
  await waitFor(async () => requests > 2 && service.problems().length > 0, { describe: 'a warning' });
  assert.deepEqual(service.problems()[0]?.subjects, { name: 'web' });
  assert.match(
    service.problems()[0]?.text ?? '',
    /^web: .* cannot detect an unhealthy server .* returned 401/,
  );
  status = 200;
  await waitFor(async () => counts.at(-1) === 0, { describe: 'the end of the warning' });
  assert.deepEqual(service.problems(), []);
  assert.ok(counts.includes(1));
});

test('damperStatus() counts the passes that the check of a VIP still needs', async (t) => {
  const server = createServer().once('request', (_, response) => response.end());
  t.after(() => server.close().closeAllConnections());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const check = parseCheckUrl(`http://:${(server.address() as AddressInfo).port}/`);
  assert.ok(check.ok);
  const ip = '10.0.0.1' as Ip;
  const address = { name: 'web', ips: [ip], hosts: [], check: check.value, timeoutMs: 60_000 };
  const controller = new AddressCheckController({
    config: { addresses: [address], host: { name: 'one', node: 'one' } },
    isHeld: () => false,
    isRouted: () => false,
    getCredentials: async () => fail('there is no kubeconfig'),
    onChange: () => {},
    logger: SILENT_LOGGER,
  });
  t.after(() => controller.close());
  controller.start();
  const status = await waitFor(() => controller.damperStatus(ip, bootTimeMs()), { describe: 'one pass' });
  assert.deepEqual(status, { kind: 'health-check', flaps: 0, remainingMs: 2_000, remainingPasses: 2 });
  assert.equal(controller.damperStatus('10.0.0.2' as Ip, bootTimeMs()), undefined);
});

test('a restarted host that holds the VIP starts with the last result of its check', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-checks-'));
  t.after(() => rmSync(directory, { recursive: true }));
  let status = 500;
  const server = createServer((_, response) => response.writeHead(status).end()).listen(0, '127.0.0.1');
  t.after(() => server.close().closeAllConnections());
  await once(server, 'listening');
  const check = parseCheckUrl(`http://:${(server.address() as AddressInfo).port}/`);
  assert.ok(check.ok);
  const address = { name: 'dns', ips: ['10.0.0.1' as Ip], hosts: [], check: check.value, timeoutMs: 1_000 };
  const runUntil = async (isPassing: boolean) => {
    const checks = new AddressCheckController({
      config: { addresses: [address], host: { name: 'one', node: 'one' } },
      failingFile: join(directory, 'failing-checks.json'),
      isHeld: () => true,
      isRouted: () => true,
      getCredentials: async () => fail('there is no kubeconfig'),
      onChange: () => {},
      logger: SILENT_LOGGER,
    });
    t.after(() => checks.close());
    checks.start();
    const initialState = checks.advertised().get('dns');
    assert.equal(checks.neverPassedVips().size, 0, 'a host without gossip keeps the VIP');
    await waitFor(async () => checks.states().get('dns') === isPassing, { describe: 'the result' });
    checks.close();
    return initialState;
  };
  assert.equal(await runUntil(false), 'able');
  status = 200;
  assert.equal(await runUntil(true), 'unable');
  assert.equal(await runUntil(true), 'able');
});
