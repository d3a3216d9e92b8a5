import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import type { Explanation } from '../../src/daemon/types.ts';
import { LongConnections } from '../support/clients/long-connections.ts';
import { Starvation } from '../support/clients/starvation.ts';
import { Cluster } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { POOL, SKIP } from '../support/scenario.ts';
import { Nodes } from '../support/stand-ins/kube-proxy.ts';
import { ServiceManager } from '../support/stand-ins/service-manager.ts';
import { unixRequest } from '../support/unix-http.ts';
import { sleep, waitFor } from '../support/wait.ts';

/** Two machines with lbd that are no nodes, in front of a cluster whose nodes have no lbd. */

const NODES = ['n1', 'n2', 'n3'];
const TOML = '[local]\nlifetime = "3s"\nspread = true\n';
const COUNT = 60;
/** The lifetime of an address, and 5 s more. */
const KERNEL_KEEPS_MS = 8_000;
const OUT_WITHIN_MS = 1_000;
const HEALTH_PORT = 30_999;
const HEALTH_SERVER = `require('node:net').createServer((socket) => { console.log('asked by', socket.remoteAddress); socket.on('error', () => {}).end(); }).listen(${HEALTH_PORT})`;

describe('two hosts with lbd in front of nodes without it', { skip: SKIP }, () => {
  let cluster: Cluster;
  let nodes: readonly LabHost[];
  let proxies: Nodes;

  before(async () => {
    cluster = await Cluster.start({
      hosts: 2,
      toml: TOML,
      others: NODES,
      pool: [...POOL, 'fd77::200-fd77::220'],
    });
    nodes = NODES.map((name) => cluster.lab.host(name));
    await cluster.createNodes(nodes);
    for (const { name, ip, ip6 } of nodes) {
      const status = { addresses: [ip, ip6].map((address) => ({ type: 'InternalIP', address })) };
      const path = `/api/v1/nodes/${name}/status`;
      await cluster.lab.api.expect('PATCH', path, { status }, 'application/merge-patch+json');
    }
    await cluster.setReady(nodes, true);
    proxies = await Nodes.start(nodes);
    await cluster.startAll();
  });
  after(() => cluster?.close());

  /** The nodes to which the kernel of a host passes new connections to the address on. */
  async function sharersOn(host: LabHost, ip: string): Promise<readonly string[]> {
    const { stdout } = await host.run(['nft', 'list', 'table', 'netdev', 'lbd'], { mayFail: true });
    const hosts = new RegExp(`${ip} . tcp . 80 : goto connections-(\\d+)`).exec(stdout)?.[1];
    // A node that gets all connections needs no map.
    const alone = new RegExp(`chain connections-${hosts} \\{[^}]*\\}`).exec(stdout)?.[0] ?? '';
    const buckets = new RegExp(`map hosts-${hosts} \\{[^}]*\\}[^}]*\\}`).exec(stdout)?.[0] ?? alone;
    const ips = new Set([...buckets.matchAll(/goto to-([\d.]+)/g)].map(([, ip]) => ip));
    return nodes.filter(({ ip }) => ips.has(ip)).map(({ name }) => name);
  }

  async function shared(owner: LabHost, ip: string, by = NODES): Promise<void> {
    await waitFor(async () => String(await sharersOn(owner, ip)) === String(by), {
      describe: `shares for ${by}`,
      timeoutMs: 20_000,
      everyMs: 20,
    });
  }

  async function serve(name: string) {
    const { ip, owner } = await cluster.serve({ name });
    await proxies.serve({ [ip]: 'Local' });
    await shared(owner, ip);
    return { ip, owner };
  }

  test('the nodes serve all connections, and go on when the address moves', async (context) => {
    const { ip, owner } = await serve('moves');
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    await cluster.drain(owner);
    const heir = await cluster.ownerOf(ip, { but: [owner] });
    await shared(heir, ip);
    const outcome = await connections.close();
    context.diagnostic(JSON.stringify(outcome));
    assert.equal(outcome.alive, COUNT, JSON.stringify(outcome));
    await cluster.undrain(owner);
  });

  test('a dead node is out within a second, and comes back', async (context) => {
    const { ip, owner } = await serve('dead');
    const [, dead] = nodes;
    assert.ok(dead);
    const starvation = new Starvation(() => cluster.pids);
    await cluster.lab.segment().disconnect(dead);
    const fromMs = labTimeMs();
    const toMs = await waitFor(
      async () => {
        const at = labTimeMs();
        return String(await sharersOn(owner, ip)) === 'n1,n3' ? at : undefined;
      },
      { describe: 'rules without the dead node', everyMs: 10 },
    );
    starvation.stop();
    const [elapsedMs, waitedMs] = [toMs - fromMs, starvation.longestIn({ fromMs, toMs })].map(Math.round);
    context.diagnostic(`${elapsedMs} ms, ${waitedMs} ms of it without a processor`);
    assert.ok((elapsedMs ?? 0) - (waitedMs ?? 0) <= OUT_WITHIN_MS, `${elapsedMs} ms`);
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    assert.equal((await connections.close()).alive, COUNT);
    await cluster.lab.segment().connect(dead);
    await shared(owner, ip);
  });

  test('when no node answers, the owner itself is cut off, and changes nothing', async () => {
    const { ip, owner } = await serve('cut-off');
    const macs = nodes.map((node) => node.nic('eth0').mac);
    const fault = await cluster.lab.segment().drop({ to: owner, match: `ether saddr { ${macs} }` });
    // One dead node would be out by now.
    await sleep(2 * OUT_WITHIN_MS);
    assert.deepEqual(await sharersOn(owner, ip), NODES);
    await fault.remove();
  });

  test('a node that has booted gets connections when its kube-proxy has written rules', async () => {
    const { ip, owner } = await serve('boots');
    const { api } = cluster.lab;
    const node = nodes[1] ?? assert.fail();
    const spec = { externalTrafficPolicy: 'Local', healthCheckNodePort: HEALTH_PORT };
    await api.createService({ name: 'checked', spec });
    /** kube-proxy opens the port with its first rules. */
    const openHealthPort = async () => {
      const server = await node.spawn([process.execPath, '-e', HEALTH_SERVER]);
      await server.waitForLine(new RegExp(`${owner.ip}$`), { timeoutMs: 20_000 });
      return server;
    };
    const proxy = await openHealthPort();
    await cluster.lab.segment().disconnect(node);
    await proxy.stop('SIGKILL');
    await shared(owner, ip, ['n1', 'n3']);
    await cluster.lab.segment().connect(node);
    const ping = () => owner.run(['ping', '-c1', '-W1', node.ip], { mayFail: true });
    await waitFor(async () => (await ping()).code === 0, { describe: 'the node to answer' });
    // The owner asks each node four times a second.
    await sleep(OUT_WITHIN_MS);
    assert.deepEqual(await sharersOn(owner, ip), ['n1', 'n3']);
    await openHealthPort();
    await shared(owner, ip);
    await api.deleteService('checked');
  });

  test('with externalTrafficPolicy Local, a host that is no node owns the address, and nodes with an endpoint serve it', async () => {
    const { api } = cluster.lab;
    const spec = { externalTrafficPolicy: 'Local', ports: [{ port: 80, nodePort: 30_080 }] };
    await cluster.setEndpoints('local', nodes.slice(0, 2));
    await api.createService({ name: 'local', spec });
    const { addresses } = await api.waitForAddresses('local');
    const ip = addresses[0] ?? assert.fail();
    const owner = await cluster.ownerOf(ip);
    const rules = () => proxies.serve({ [ip]: 'Local' }, { nodePorts: { [ip]: 30_080 } });
    await rules();
    await shared(owner, ip, ['n1', 'n2']);
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    assert.equal((await connections.close()).alive, COUNT);
    // Programs on both hosts reach it, too, and their connections outlive its moves.
    for (const host of cluster.hosts) {
      const own = await LongConnections.open(host, ip, 5);
      const before = await cluster.ownerOf(ip);
      await cluster.drain(before);
      await cluster.ownerOf(ip, { but: [before] });
      const outcome = await own.close();
      assert.equal(outcome.alive, 5, `${host.name} ${JSON.stringify(outcome)}`);
      await cluster.undrain(before);
    }
    await cluster.setEndpoints('local', nodes.slice(0, 1));
    await rules();
    await shared(await cluster.ownerOf(ip), ip, ['n1']);
    assert.equal((await (await LongConnections.open(cluster.client, ip, COUNT)).close()).alive, COUNT);
  });

  test('IPv6, also from the hosts themselves', async () => {
    const spec = { ipFamilies: ['IPv6'], ports: [{ port: 80, nodePort: 30_086 }] };
    const { ip } = await cluster.serve({ name: 'six', spec });
    await proxies.serve({ [ip]: 'Local' }, { nodePorts: { [ip]: 30_086 } });
    for (const host of cluster.hosts) {
      const has = async (table: string) => {
        const { stdout } = await host.run(['nft', 'list', 'table', ...table.split(' ')], { mayFail: true });
        return stdout.includes(ip);
      };
      await waitFor(async () => (await has('netdev lbd')) && (await has('ip6 lbd-node-ports')), {
        describe: `the rules of ${host.name}`,
        timeoutMs: 20_000,
      });
    }
    for (const from of [cluster.client, ...cluster.hosts]) {
      const outcome = await (await LongConnections.open(from, ip, 10)).close();
      assert.equal(outcome.alive, 10, `${from.name} ${JSON.stringify(outcome)}`);
    }
  });

  test('every host names the same node for a client, and says that a node behind a router gets nothing', async () => {
    await cluster.createNodes([{ name: 'far', ip: '10.99.0.5' }]);
    const { ip, owner } = await serve('explained');
    const explain = async (host: LabHost) => {
      const query = new URLSearchParams({ subject: ip, from: `${cluster.client.ip}:40000` });
      const { text } = await unixRequest(host.outside('/run/lbd/lbd.sock'), 'GET', `/v1/explain?${query}`);
      const [address] = (JSON.parse(text) as Explanation).addresses;
      return { client: address?.client?.[0]?.host, shares: address?.sharing?.hosts };
    };
    const ofOwner = await explain(owner);
    assert.ok(NODES.includes(ofOwner.client ?? ''), JSON.stringify(ofOwner));
    // The other host learns of the Service and of its owner a moment later.
    for (const host of cluster.hosts)
      await waitFor(async () => isDeepStrictEqual(await explain(host), ofOwner), {
        describe: `${host.name} to say ${JSON.stringify(ofOwner)}`,
      });
    const { stdout } = await cluster.lbd(owner).lbctl(['explain', ip]);
    assert.match(stdout, /^ {2}n2 +node +lbd does not run there; gets \d+ % of new connections$/m);
    assert.match(stdout, /^ {2}far +node +.*; gets no connections: it has no address in the subnet/m);
  });
});

test('a kill and a restart of lbd on the owner keep the connections on nodes without lbd', {
  skip: SKIP,
}, async (context) => {
  ServiceManager.build();
  const cluster = await Cluster.start({ hosts: 1, toml: TOML, others: NODES });
  try {
    const nodes = NODES.map((name) => cluster.lab.host(name));
    await cluster.createNodes(nodes);
    await cluster.setReady(nodes, true);
    const proxies = await Nodes.start(nodes);
    const [host] = cluster.hosts;
    assert.ok(host);
    const manager = await ServiceManager.start(cluster.lab, host, cluster.toml(host));
    const { ip } = await cluster.serve({ name: 'restart' });
    await proxies.serve({ [ip]: 'Local' });
    /** Changes when lbd replaces the table. Undefined until each node has a share. */
    const tableOfAll = async () => {
      const { stdout } = await host.run(['nft', '-a', 'list', 'table', 'netdev', 'lbd'], { mayFail: true });
      const hasAll = nodes.every((node) => stdout.includes(`goto to-${node.ip}`));
      return hasAll ? /^table netdev lbd .*handle (\d+)/m.exec(stdout)?.[1] : undefined;
    };
    const first = await waitFor(tableOfAll, { describe: 'a share for each node', timeoutMs: 20_000 });
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    let last = first;
    for (const how of ['restart', 'kill'] as const) {
      await manager.restart(how);
      const isNew = async () => {
        const table = await tableOfAll();
        return table === last ? undefined : table;
      };
      last = await waitFor(isNew, { describe: `the rules after a ${how}`, timeoutMs: 20_000 });
    }
    // Without the API server, the new lbd goes by what it knew, and shares the address out for longer than the kernel would.
    await cluster.lab.apiServer.fault('refuseConnections');
    await manager.restart('kill');
    await sleep(KERNEL_KEEPS_MS + 2_000);
    const later = await LongConnections.open(cluster.client, ip, COUNT);
    assert.equal((await later.close()).alive, COUNT);
    const outcome = await connections.close();
    context.diagnostic(JSON.stringify(outcome));
    assert.equal(outcome.alive, COUNT, JSON.stringify(outcome));
    const [dead] = nodes;
    assert.ok(dead);
    await cluster.lab.segment().disconnect(dead);
    const hasShare = async () =>
      (await host.run(['nft', 'list', 'table', 'netdev', 'lbd'])).stdout.includes(`goto to-${dead.ip}`);
    await waitFor(async () => !(await hasShare()), {
      describe: 'no share for a dead node',
      timeoutMs: 20_000,
    });
    await manager.stop();
  } finally {
    await cluster.close();
  }
});
