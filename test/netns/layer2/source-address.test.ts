import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { ANCHOR_IP } from '../../../src/iface/programming/anchor.ts';
import { held, onNic, Scenario, SKIP, VIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

/** Prints the source address that a server on the VIP sees of a client on the same host. */
const CONNECT = `
import socket, sys
server = socket.create_server((sys.argv[1], 0))
client = socket.create_connection(server.getsockname(), 1)
print(server.accept()[1][0])`;

describe("the host's connections to its own VIP", { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(() => scenario.reset());
  after(() => scenario?.close());

  const output = async (...argv: string[]) =>
    (await scenario.host.run(argv, { mayFail: true })).stdout.trim();
  const source = () => output('python3', '-c', CONNECT, VIP);
  const routes = () => output('ip', 'route', 'show', 'table', 'local', 'proto', '108');
  const link = () => output('ip', 'link', 'show', 'lbd-source');

  test("come from the host's address, also after it changes, and nothing stays behind", async () => {
    const { host } = scenario;
    await scenario.startWithService({ toml: '[local]\nlifetime = 0' });
    assert.equal(await source(), host.ip);
    await scenario.ping(VIP);

    await scenario.sysctl('net/ipv4/conf/eth0/promote_secondaries', 1);
    await host.ipBatch(['addr add 10.77.0.99/24 dev eth0', `addr del ${host.ip}/24 dev eth0`]);
    await waitForEqual(source, '10.77.0.99', 'the new address as the source');
    await waitForEqual(routes, `local ${VIP} dev lbd-source scope host src 10.77.0.99`, 'only the new route');
    await host.ipBatch([`addr add ${host.ip}/24 dev eth0`, 'addr del 10.77.0.99/24 dev eth0']);
    await waitForEqual(source, host.ip, 'the old address as the source');

    await scenario.api.deleteService('web');
    await onNic(host, VIP, false);
    assert.equal(await routes(), '');
    await waitFor(async () => !(await output('ip', 'addr')).includes(ANCHOR_IP), { describe: 'no anchor' });
  });

  test('lbd restores what other programs remove, and leaves the VIP alone meanwhile', async () => {
    const { lbd } = await scenario.startWithService();
    for (const command of [
      `route del local ${VIP} dev lbd-source table local`,
      'addr flush dev lbd-source',
      'link del lbd-source',
    ]) {
      await scenario.host.ipBatch([command]);
      await waitForEqual(source, scenario.host.ip, `the repair after "${command}"`);
    }
    assert.equal((await lbd.status()).addresses[0]?.repairs, 0);
  });

  test('startup adds the source route to a VIP from a release that had none, and removes outdated routes', async () => {
    const { host } = scenario;
    const { lbd } = await scenario.startWithService();
    await lbd.stop('SIGKILL');
    await host.ipBatch(['link del lbd-source']);
    assert.equal(await source(), ANCHOR_IP);
    const second = await scenario.startLbd();
    await waitForEqual(source, host.ip, "the host's address as the source");

    await second.stop('SIGKILL');
    const expected = await routes();
    await host.ipBatch([`route add local 10.77.0.201 dev lbd-source table local proto 108 src ${host.ip}`]);
    const third = await scenario.startLbd();
    await waitForEqual(routes, expected, 'only the route of the VIP');

    await third.stop('SIGKILL');
    assert.equal((await scenario.command('lbd', ['cleanup'])).code, 0);
    assert.equal(await link(), '');
  });

  test('the route expires with the VIP of a dead lbd', async () => {
    const { lbd } = await scenario.startWithService({ toml: '[local]\nlifetime = "4s"' });
    assert.notEqual(await routes(), '');
    await lbd.stop('SIGKILL');
    await onNic(scenario.host, VIP, false);
    await waitForEqual(routes, '', 'no route');
    assert.doesNotMatch(await output('ip', 'route', 'get', VIP), /local/);
  });

  test("the VIP answers although another program has the name of lbd's link", async () => {
    await scenario.host.ipBatch(['link add lbd-source type bridge']);
    const { lbd } = await scenario.startWithService();
    await held(lbd, VIP);
    await scenario.ping(VIP);
    assert.match((await lbd.lbctl(['events'])).stdout, /may come from the anchor address: create lbd-source/);
    await lbd.stop();
    assert.notEqual(await link(), '');
  });
});
