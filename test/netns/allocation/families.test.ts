import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { Prober } from '../../support/clients/prober.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { linkLocal } from '../../support/lab/lab-topology.ts';
import { waitForRefusal } from '../../support/outcomes.ts';
import { BINARY, held, onNic, Scenario, SKIP, shown, VIP } from '../../support/scenario.ts';
import { onLink } from '../../support/virtual-lab.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

const V6 = 'fd77::200';
const BOTH = ['10.77.0.200-10.77.0.210', 'fd77::200-fd77::210'];
const SINGLE_V6 = { ipFamilies: ['IPv6'], ipFamilyPolicy: 'SingleStack' };

/** Services of one or both families, and rules for addresses of both families in the kernel and on the wire. */
describe('families', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(() => scenario.reset());
  after(() => scenario?.close());

  /** Waits until the Service's status has exactly these addresses. */
  function addresses(name: string, expected: readonly string[]): Promise<unknown> {
    return waitFor(async () => addressesOf(await scenario.api.getService(name)).join() === expected.join(), {
      describe: `${expected.join()} in the status of ${name}`,
    });
  }

  async function policy(name: string, ipFamilyPolicy: string): Promise<void> {
    await scenario.api.patchService(name, { spec: { ipFamilyPolicy } });
  }

  test('a Service keeps its remaining address when it changes between one family and both', async () => {
    const { host } = scenario;
    const { lbd } = await scenario.startWithService(
      { pool: BOTH },
      { spec: { ipFamilies: ['IPv4'], ipFamilyPolicy: 'SingleStack' } },
    );
    const monitor = await host.monitor(['ip', '-o', 'monitor', 'address']);
    for (const dual of ['PreferDualStack', 'RequireDualStack']) {
      await policy('web', dual);
      await addresses('web', [VIP, V6]);
      await held(lbd, V6);
      await scenario.ping(V6);
      await policy('web', dual === 'PreferDualStack' ? 'RequireDualStack' : 'PreferDualStack');
      const { spec } = await scenario.api.getService('web');
      const clusterIPs = [spec['clusterIP']];
      const single = { ipFamilyPolicy: 'SingleStack', ipFamilies: ['IPv4'], clusterIPs };
      await scenario.api.patchService('web', { spec: single });
      await addresses('web', [VIP]);
      await onNic(host, V6, false);
    }
    const removals = (ip: string) =>
      monitor.lines.filter(({ text }) => text.startsWith('Deleted') && text.includes(` ${ip}`));
    await waitFor(() => removals(V6).length >= 2, { describe: `both removals of ${V6}` });
    assert.deepEqual(removals(VIP), [], 'it never left the NIC');
    await monitor.stop();
  });

  test('a pool lacks a family: RequireDualStack gets the reason, PreferDualStack gets the family that exists', async () => {
    const { api } = scenario;
    const lbd = await scenario.startLbd({ pool: ['10.77.0.200-10.77.0.210'] });
    const spec = (ipFamilyPolicy: string) => ({ ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy });
    await api.createService({ name: 'require', spec: spec('RequireDualStack') });
    const refused = await scenario.event('require', /^AllocationFailed: .*has no IPv6 addresses/);
    assert.match(refused, /pool "default"/);
    assert.equal(await scenario.serve({ name: 'prefer', spec: spec('PreferDualStack') }), VIP);
    await api.createService({ name: 'grown', spec: { ipFamilies: ['IPv4'], ipFamilyPolicy: 'SingleStack' } });
    const { addresses: had } = await api.waitForAddresses('grown');
    await policy('grown', 'RequireDualStack');
    await scenario.event('grown', /^AllocationFailed: .*"default".* IPv6/);
    await waitForRefusal(api, 'grown', 'FamilyUnavailable');
    assert.deepEqual(addressesOf(await api.getService('grown')), had, 'it keeps what it has');
    assert.deepEqual(addressesOf(await api.getService('require')), []);
    const states = async () => {
      const { services } = await lbd.status();
      return ['default/require', 'default/prefer'].map(
        (key) => services.find(({ name }) => name === key)?.state,
      );
    };
    await waitForEqual(states, ['refused', 'announced'], 'the states of both Services');

    // The pool gets the second family: all Services get the addresses that they lack, and keep those they have.
    await lbd.reload(scenario.toml({ pool: BOTH }));
    for (const name of ['require', 'prefer', 'grown']) {
      await waitFor(async () => addressesOf(await api.getService(name)).length === 2, {
        describe: `two addresses of ${name}`,
      });
    }
    assert.equal(addressesOf(await api.getService('prefer'))[0], VIP);
    assert.equal(addressesOf(await api.getService('grown'))[0], had[0]);
  });

  test('lbd probes for a v6 address before it adds it, and finds that another station has it', async () => {
    const { host, rival, client } = scenario;
    await rival.ipBatch([`addr add ${V6}/128 dev eth0 nodad`]);
    try {
      await using prober = await Prober.start(client, { addresses: ['fd77::250'] });
      const { lbd, ip } = await scenario.startWithService({ pool: BOTH }, { spec: SINGLE_V6 });
      assert.equal(ip, 'fd77::201');
      const mac = rival.nic('eth0').mac;
      const { pools } = await lbd.status();
      assert.deepEqual(pools[0]?.blocked, [{ ip: V6, reason: `${mac} answers for ${V6} on eth0` }]);
      await waitFor(() => prober.seen(V6, 'ns-probe').some((one) => one.mac === host.nic('eth0').mac), {
        describe: 'a probe',
      });
      const announced = prober.seen(V6, 'na-unsolicited').filter((one) => one.mac === host.nic('eth0').mac);
      assert.deepEqual(announced, []);
      assert.equal(await shown(host, V6), undefined);
    } finally {
      await rival.run(['ip', 'addr', 'del', `${V6}/128`, 'dev', 'eth0']);
    }
  });

  for (const prefix of ['host', 'subnet'] as const) {
    test(`a VIP is never the host's source address with prefix = "${prefix}": a server sees the NIC's address`, async () => {
      const { host, client, api } = scenario;
      // The addresses nearest to the server's: the kernel would choose them by the longest common prefix (RFC 6724 5,
      // rule 8).
      const server = { v4: '10.77.0.208', v6: 'fd77::20e' };
      const near = { v4: '10.77.0.209', v6: 'fd77::20f' };
      await client.ipBatch([`addr add ${server.v4}/24 dev eth0`, `addr add ${server.v6}/64 dev eth0 nodad`]);
      try {
        const web = await client.spawn([process.execPath, '-e', SOURCE_SERVER]);
        const port = await web.waitForLine(/^\d+$/);
        const seen = async (ip: string) =>
          (await host.run(['curl', '-s', `http://${ip}:${port}/`])).stdout.replace('::ffff:', '');
        const toml = `[local]\nprefix = "${prefix}"`;
        const lbd = await scenario.startLbd({ pool: ['10.77.0.209/32', 'fd77::20f/128'], toml });
        await api.createService({
          name: 'web',
          spec: { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' },
        });
        await held(lbd, near.v4);
        await held(lbd, near.v6);
        assert.equal((await shown(host, near.v6))?.preferred_life_time, 0);
        assert.equal(await seen(server.v4), host.ip);
        assert.equal(await seen(`[${server.v6}]`), host.ip6);
        // Control: when the same address is added without the settings of lbd, the server sees it.
        await lbd.stop('SIGINT');
        await host.ipBatch([`addr add ${near.v6}/128 dev eth0 nodad`]);
        assert.equal(await seen(`[${server.v6}]`), near.v6);
        await web.stop('SIGKILL');
      } finally {
        await client.ipBatch([`addr del ${server.v4}/24 dev eth0`, `addr del ${server.v6}/64 dev eth0`]);
      }
    });
  }

  test('lbd refuses a link-local address with the reason, and makes a ULA in a subnet of the host a layer 2 VIP', async () => {
    const { api, host } = scenario;
    const lbd = await scenario.startLbd({ pool: [...BOTH, 'fd99::/120'] });
    const asks = (ip: string) => ({ 'lbd.io/addresses': ip });
    await api.createService({ name: 'link', annotations: asks('fe80::77'), spec: SINGLE_V6 });
    const event = await scenario.event('link', /^AllocationFailed/);
    assert.match(event, /fe80::77.*link-local/);
    await waitForRefusal(api, 'link', 'AddressUnusable');
    assert.deepEqual(addressesOf(await api.getService('link')), []);
    await scenario.serve({ name: 'ula', annotations: asks(V6), spec: SINGLE_V6 });
    assert.equal((await held(lbd, V6)).kind, 'local');
    assert.ok(await shown(host, V6));
    await scenario.serve({ name: 'far', annotations: asks('fd99::7'), spec: SINGLE_V6 });
    assert.equal((await held(lbd, 'fd99::7')).kind, 'virtual');
    assert.ok((await onLink(host))?.some(({ local }) => local === 'fd99::7'));
    const { code, stdout, stderr } = await checkPool('fe80::/64');
    assert.notEqual(code, 0);
    assert.match(stdout + stderr, /pool\[0\]\.addresses\[0\]: .*link-local/);

    async function checkPool(addresses: string) {
      await host.writeFile('/etc/other.toml', `[[pool]]\nname = "a"\naddresses = ["${addresses}"]\n`);
      return scenario.command('lbd', ['check', '/etc/other.toml']);
    }
  });

  test('lbd announces with the override flag, so a neighbour that cached another station is corrected at once', async () => {
    const { client, rival, host } = scenario;
    const before = `neigh replace ${V6} lladdr ${rival.nic('eth0').mac} dev eth0 nud reachable`;
    await client.ipBatch([before]);
    await scenario.startWithService({ pool: BOTH }, { spec: SINGLE_V6 });
    const known = async () => (await client.run(['ip', '-6', 'neigh', 'show', V6, 'dev', 'eth0'])).stdout;
    await waitFor(async () => (await known()).includes(host.nic('eth0').mac), {
      describe: `${V6} to be known at ${host.nic('eth0').mac}`,
    });
  });
});

/** A router without an address in the v6 subnet sends its solicitations from its link-local address. */
describe('a v6 address behind a router', { skip: SKIP }, () => {
  const routerMac = '02:1b:d0:00:00:99';
  let lab: Lab;
  let router: LabHost;
  let remote: LabHost;

  before(async () => {
    lab = await createLab({
      segments: { lan: {}, outer: { v4: '192.0.2.0/24', v6: '2001:db8:1::/64' } },
      hosts: {
        api: {},
        h1: { gateways: [], routes: [`default via ${linkLocal(routerMac)} dev eth0`] },
        router: {
          nics: {
            eth0: { segment: 'lan', addresses: [], mac: routerMac },
            eth1: { segment: 'outer', addresses: ['192.0.2.1/24', '2001:db8:1::1/64'] },
          },
          gateways: null,
          routes: ['fd77::/64 dev eth0'],
          sysctls: { 'net.ipv6.conf.all.forwarding': '1' },
        },
        remote: { nics: { eth0: { segment: 'outer' } } },
      },
    });
    await lab.startApiServer();
    router = lab.host('router');
    remote = lab.host('remote');
  });
  after(() => lab?.close());

  test("the kernel answers the router's solicitation, and clients behind the router are served", async () => {
    const toml = '[local]\ninterfaces = ["eth0"]\n[[pool]]\nname = "a"\naddresses = ["fd77::200/128"]\n';
    const lbd = await lab.startLbd('h1', { toml, binary: BINARY });
    await lab.api.createService({ name: 'web', spec: SINGLE_V6 });
    await lab.api.waitForAddresses('web');
    await held(lbd, V6);
    // The router asks after the first announcements are over, so the answer comes from the kernel.
    await waitFor(async () => (await held(lbd, V6)).announcements >= 3, {
      describe: 'the last announcement',
    });
    await router.run(['ip', '-6', 'neigh', 'flush', 'all']);
    await remote.run(['ping', '-6', '-n', '-c', '1', '-W', String(TIMEOUT_MS / 1_000), V6]);
    const entry = await router.run(['ip', '-6', 'neigh', 'show', V6, 'dev', 'eth0']);
    assert.ok(entry.stdout.includes(lab.host('h1').nic('eth0').mac), entry.stdout);
    const own = await router.run(['ip', '-6', '-o', 'addr', 'show', 'dev', 'eth0']);
    assert.doesNotMatch(own.stdout, /fd77:/);
  });
});

const SOURCE_SERVER =
  'const s=require("node:http").createServer((q,r)=>r.end(q.socket.remoteAddress));' +
  's.listen(0,"::",()=>console.log(s.address().port))';
