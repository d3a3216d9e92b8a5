import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster, macOf } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import { storedService } from '../../support/stored-service.ts';
import { waitFor } from '../../support/wait.ts';

/** A cold start takes 2 s; lbd then probes on the wire. */
const TAKEN_BY_MS = 5_000;

/** Three Nodes. The first host is off from the start, so no machine answers ARP for its IP. */
describe('addresses that belong to hosts', { skip: SKIP }, () => {
  let cluster: Cluster;
  let off: LabHost;
  let running: readonly [LabHost, LabHost];

  before(async () => {
    // The pool begins with the hosts' own addresses.
    cluster = await Cluster.start({ hosts: 3, pool: ['10.77.0.11-10.77.0.220'] });
    const [first, second, third] = cluster.hosts;
    assert(first !== undefined && second !== undefined && third !== undefined);
    off = first;
    running = [second, third];
    await cluster.createNodes();
    const nodes = cluster.hosts.map(({ ip }) => ip);
    await cluster.lab.apiServer.load(
      [
        storedService('replaced', nodes),
        // The pool that it names does not exist, so its status stays as it is.
        storedService('stuck', nodes, { 'lbd.io/pool': 'none' }),
      ],
      { checked: false },
    );
    await off.powerOff();
    await Promise.all(running.map((host) => cluster.startLbd(host)));
    await cluster.joined(running);
  });
  after(() => cluster?.close());

  async function addressOf(name: string): Promise<readonly string[]> {
    const { status } = await cluster.lab.api.getService(name);
    return (status?.loadBalancer?.ingress ?? []).flatMap(({ ip }) => ip ?? []);
  }

  /** The running host that has the address on its NIC. */
  async function holders(ip: string): Promise<readonly string[]> {
    const found = await Promise.all(
      running.map(async (host) => {
        const { stdout } = await host.run(['ip', '-o', 'addr', 'show', 'to', ip]);
        return stdout === '' ? [] : [host.name];
      }),
    );
    return found.flat();
  }

  test("a Service gets an address from its pool, which skips host addresses, when its status names a host's address", async () => {
    const { api } = cluster.lab;
    const nodes = new Set(cluster.hosts.map(({ ip }) => ip));
    await api.createService({ name: 'new' });
    const { addresses } = await api.waitForAddresses('new');
    const replaced = await waitFor(
      async () => {
        const found = await addressOf('replaced');
        return found.length === 0 || found.some((ip) => nodes.has(ip)) ? undefined : found;
      },
      { describe: 'another address of the Service' },
    );
    for (const ip of [...addresses, ...replaced]) assert(!nodes.has(ip), `${ip} is a host's`);
    assert.equal(replaced.length, 1);
    assert.deepEqual((await addressOf('stuck')).toSorted(), [...nodes].toSorted());
    await waitFor(
      async () => (await api.eventsOf('replaced')).some((text) => /AddressConflict.*the host h1/.test(text)),
      { describe: 'an Event on the Service' },
    );
    const detail = /host h1/;
    // Each host learns this from its own watch.
    for (const host of running) {
      await waitForProblem(cluster.lbd(host), 'pool-skips', { pool: 'default', address: off.ip, detail });
      await waitForProblem(cluster.lbd(host), 'address-of-host', { service: 'default/stuck', detail });
    }
  });

  test('no host takes the address of a host that is off, or defends it when that host boots', async () => {
    assert.deepEqual(await holders(off.ip), []);
    await off.powerOn();
    const { client } = cluster;
    await waitFor(
      async () => (await client.run(['ping', '-c1', '-W60', off.ip], { mayFail: true })).code === 0,
      {
        describe: 'an answer of h1',
      },
    );
    const { stdout } = await client.run(['ip', 'neigh', 'show', off.ip]);
    assert.match(stdout, new RegExp(macOf(off)));
    assert.deepEqual(await holders(off.ip), []);
  });

  test('status and check warn until a k3s with --flannel-iface has a node IP', async () => {
    const [host] = running;
    const lbd = cluster.lbd(host);
    const restartK3s = (...args: readonly string[]) => {
      const metadata = { annotations: { 'k3s.io/node-args': JSON.stringify(['agent', ...args]) } };
      return cluster.lab.api.expect(
        'PATCH',
        `/api/v1/nodes/${host.name}`,
        { metadata },
        'application/merge-patch+json',
      );
    };
    await restartK3s('--flannel-iface', 'eth0');
    const { text } = await waitForProblem(lbd, 'k3s-node-ip', { host: host.name });
    assert.ok((await lbd.lbctl(['check'], { mayFail: true })).stdout.includes(text));
    await restartK3s('--flannel-iface', 'eth0', '--node-ip', host.ip);
    await waitFor(async () => (await lbd.status()).problems.every(({ code }) => code !== 'k3s-node-ip'), {
      describe: 'the end of the warning',
    });
  });

  test('nothing moves when a Node lists the address of a Service', async () => {
    const { api } = cluster.lab;
    const [ip = ''] = await addressOf('new');
    const before = await waitFor(async () => ((await holders(ip)).length === 1 ? holders(ip) : undefined), {
      describe: `one host with ${ip}`,
    });
    const [host] = running;
    const status = { addresses: [{ type: 'InternalIP', address: ip }] };
    await api.expect(
      'PATCH',
      `/api/v1/nodes/${host.name}/status`,
      { status },
      'application/merge-patch+json',
    );
    const expected = {
      host: host.name,
      address: ip,
      detail: new RegExp(`default/new.*--node-ip=${host.ip}$`),
    };
    for (const each of running)
      assert.equal(
        (await waitForProblem(cluster.lbd(each), 'node-lists-address', expected)).severity,
        'error',
      );
    await waitFor(async () => (await api.eventsOf(host.name)).some((text) => text.includes('--node-ip')), {
      describe: 'an Event on the Node',
    });
    assert.deepEqual(await addressOf('new'), [ip]);
    assert.deepEqual(await holders(ip), before);
  });

  test('lbd takes no host address from its cache of Services when it has no record of host addresses and the API server is down', async () => {
    const [ip = ''] = await addressOf('new');
    await off.powerOff();
    await cluster.lab.apiServer.fault('drop', { users: ['lbd'] });
    for (const host of running) {
      await cluster.lbd(host).stop('SIGTERM');
      await host.run(['rm', '/var/lib/lbd/host-addresses.json']);
    }
    await Promise.all(running.map((host) => cluster.startLbd(host)));
    await cluster.joined(running);
    for (const host of running) {
      const { kubernetes, services } = await cluster
        .lbd(host)
        .waitForStatus((status) => status.host.uptimeMs > TAKEN_BY_MS, {
          describe: 'the time in which it would take what its cache says',
        });
      assert.equal(kubernetes.fromCache, true);
      assert.ok(services.some(({ name }) => name === 'default/stuck'));
    }
    assert.equal((await holders(ip)).length, 1, 'what was on a NIC stays there');
    assert.deepEqual(await holders(off.ip), []);
    await cluster.lab.apiServer.fault('clear');
    await off.powerOn();
  });
});
