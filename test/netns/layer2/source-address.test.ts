import assert from 'node:assert/strict';
import { after, afterEach, before, describe, type TestContext, test } from 'node:test';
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

/** Opens a connection to a server on the VIP, and uses it after SIGUSR1. */
const HOLD = `
import signal, socket, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
server = socket.create_server((sys.argv[1], 0))
client = socket.create_connection(server.getsockname())
accepted = server.accept()[0]
print('open', flush=True)
signal.sigwait([signal.SIGUSR1])
client.send(b'alive')
accepted.send(accepted.recv(5))
print(client.recv(5).decode())`;

/** Prints the source address and the incoming link that a UDP server on the VIP sees of a client on the same host. */
const QUERY = `
import socket, struct, sys
IP_PKTINFO = 8
server = socket.socket(type=socket.SOCK_DGRAM)
server.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)
server.bind((sys.argv[1], 0))
socket.socket(type=socket.SOCK_DGRAM).sendto(b'?', server.getsockname())
_, [(_, _, info)], _, (source, _) = server.recvmsg(1, 64)
print(source, socket.if_indextoname(struct.unpack_from('i', info)[0]))`;

const RESTRICTED = { spec: { loadBalancerSourceRanges: ['10.77.0.0/24'] } };
const STRONG_HOST_RULE = 'iifname "eth0" fib daddr . iif type != { local, broadcast, multicast } drop';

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

  async function addStrongHostRule(context: TestContext): Promise<void> {
    const { host } = scenario;
    const table = `table ip host { chain prerouting { type filter hook prerouting priority raw; ${STRONG_HOST_RULE}; }; }\n`;
    await host.run(['nft', '-f', '-'], { stdin: table });
    context.after(() => host.run(['nft', 'delete', 'table', 'ip', 'host']));
  }

  test('come from its address for an [[address]] with prefix = "subnet", which stays local on the NIC', async (context) => {
    const dns = '10.77.0.53';
    const toml = `[[address]]\nname = "dns"\nv4 = "${dns}"\n`;
    const query = () => output('python3', '-c', QUERY, dns);
    await addStrongHostRule(context);
    const { lbd } = await scenario.startWithService({ toml });
    await waitForEqual(query, `${ANCHOR_IP} eth0`, 'the anchor as the source');

    await lbd.reload(scenario.toml({ toml: `${toml}prefix = "subnet"\n` }));
    await waitForEqual(query, `${scenario.host.ip} eth0`, "the host's address as the source");
    await scenario.ping(dns);
    assert.deepEqual([await link(), await routes(), await source()], ['', '', ANCHOR_IP]);
  });

  test('get a route only while source ranges need it, and lbctl check then reports a strong-host rule', async (context) => {
    const { host, api } = scenario;
    await addStrongHostRule(context);
    const { lbd } = await scenario.startWithService();
    await scenario.ping(VIP);
    assert.deepEqual([await link(), await routes()], ['', '']);

    await api.patchService('web', RESTRICTED);
    await waitForEqual(source, host.ip, "the host's address as the source");
    const { stdout } = await lbd.lbctl(['check'], { mayFail: true });
    assert.match(stdout, /WARNING: .*fib daddr \. iif.* default\/web/);
    const diagnosis = await lbd.lbctl(['doctor'], { mayFail: true });
    assert.match(diagnosis.stdout, /fib daddr \. iif.* default\/web/);

    await api.patchService('web', { spec: { loadBalancerSourceRanges: null } });
    await waitForEqual(link, '', 'no link');
    await scenario.ping(VIP);
  });

  test("come from the host's address, also after it changes, and nothing stays behind", async () => {
    const { host } = scenario;
    await scenario.startWithService({ toml: '[local]\nlifetime = 0' }, RESTRICTED);
    await waitForEqual(source, host.ip, "the host's address as the source");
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

  test('come from the address that the ranges admit, also when it returns as a secondary one', async () => {
    const { host, api } = scenario;
    const admitting = (ip: string) => ({ spec: { loadBalancerSourceRanges: [`${ip}/32`] } });
    await scenario.startWithService({}, admitting(host.ip));
    await waitForEqual(source, host.ip, "the host's address as the source");
    await scenario.sysctl('net/ipv4/conf/eth0/promote_secondaries', 1);
    await host.ipBatch(['addr add 10.77.0.99/24 dev eth0', `addr del ${host.ip}/24 dev eth0`]);
    await waitForEqual(routes, '', 'no route');
    await host.ipBatch([`addr add ${host.ip}/24 dev eth0`]);
    await waitForEqual(source, host.ip, 'the returned address as the source');
    await api.patchService('web', admitting('10.77.0.99'));
    await waitForEqual(source, '10.77.0.99', 'the source that the new ranges admit');
    await host.ipBatch(['addr del 10.77.0.99/24 dev eth0']);
  });

  test('lbd restores what other programs remove, and leaves the VIP alone meanwhile', async () => {
    const { lbd } = await scenario.startWithService({}, RESTRICTED);
    await waitForEqual(source, scenario.host.ip, "the host's address as the source");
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
    const { lbd } = await scenario.startWithService({}, RESTRICTED);
    await waitForEqual(source, host.ip, "the host's address as the source");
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

  test('startup removes a route that no Service needs, and keeps open connections', async () => {
    const { host, api } = scenario;
    const { lbd } = await scenario.startWithService({}, RESTRICTED);
    await waitForEqual(source, host.ip, "the host's address as the source");
    const connection = await host.spawn(['python3', '-c', HOLD, VIP]);
    await connection.waitForLine(/open/);
    await lbd.stop('SIGKILL');
    await api.patchService('web', { spec: { loadBalancerSourceRanges: null } });
    await scenario.startLbd();
    await waitForEqual(link, '', 'no link');
    assert.equal(await routes(), '');
    connection.kill('SIGUSR1');
    await connection.waitForLine(/alive/);
  });

  test('the route expires with the VIP of a dead lbd', async () => {
    const { lbd } = await scenario.startWithService({ toml: '[local]\nlifetime = "4s"' }, RESTRICTED);
    await waitFor(async () => (await routes()) !== '', { describe: 'the route' });
    await lbd.stop('SIGKILL');
    await onNic(scenario.host, VIP, false);
    await waitForEqual(routes, '', 'no route');
    assert.doesNotMatch(await output('ip', 'route', 'get', VIP), /local/);
  });

  test("the VIP answers although another program has the name of lbd's link", async () => {
    await scenario.host.ipBatch(['link add lbd-source type bridge']);
    const { lbd } = await scenario.startWithService({}, RESTRICTED);
    await lbd.waitForLog('address.source-route-failed');
    await held(lbd, VIP);
    await scenario.ping(VIP);
    assert.match((await lbd.lbctl(['events'])).stdout, /anchor .*create lbd-source/);
    await lbd.stop();
    assert.notEqual(await link(), '');
  });
});
