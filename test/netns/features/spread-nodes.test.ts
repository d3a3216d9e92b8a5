import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { drainOwner } from '../../support/clients/follow-owner.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { explain, isSpreading, listed, sharesOn, TABLE_POLL_MS } from '../../support/spread-lab.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { sleep, waitFor } from '../../support/wait.ts';

/** Two machines with lbd that are no nodes, in front of a cluster whose nodes have no lbd. */

const NODES = ['n1', 'n2', 'n3'];
const TOML = '[local]\nspread = true\n';
const COUNT = 30;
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
    const stdout = await listed(host, 'table netdev lbd');
    const hosts = new RegExp(`${ip} . tcp . 80 : goto connections-(\\d+)`).exec(stdout)?.[1];
    // A node that gets all connections needs no map.
    const alone = new RegExp(`chain connections-${hosts} \\{[^}]*\\}`).exec(stdout)?.[0] ?? '';
    const buckets = new RegExp(`map hosts-${hosts} \\{[^}]*\\}[^}]*\\}`).exec(stdout)?.[0] ?? alone;
    const ips = new Set([...buckets.matchAll(/goto to-([\d.]+)/g)].map(([, ip]) => ip));
    return nodes.filter(({ ip }) => ips.has(ip)).map(({ name }) => name);
  }

  async function shared(owner: LabHost, ip: string, by = NODES): Promise<void> {
    const isShared = async () => String(await sharersOn(owner, ip)) === String(by) && isSpreading(owner, ip);
    await waitFor(isShared, { describe: `shares for ${by}`, everyMs: TABLE_POLL_MS });
  }

  async function serve(name: string) {
    const { ip, owner } = await cluster.serve({ name });
    await proxies.serve({ [ip]: 'Local' });
    await shared(owner, ip);
    return { ip, owner };
  }

  /** Waits until both hosts have the rules for the VIP, also those for their own programs. */
  async function untilRulesOnAll(ip: string): Promise<void> {
    for (const host of cluster.hosts)
      for (const table of ['netdev lbd', `${ip.includes(':') ? 'ip6' : 'ip'} lbd-node-ports`])
        await waitFor(async () => (await listed(host, `table ${table}`)).includes(ip), {
          describe: `${ip} in the table ${table} of ${host.name}`,
        });
  }

  test('the nodes serve all connections, which survive a move of the VIP', async () => {
    const { ip, owner } = await serve('moves');
    for (const host of cluster.hosts)
      await waitFor(async () => String(await sharersOn(host, ip)) === String(NODES), {
        describe: `${host.name} to know all nodes`,
      });
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    await shared(await drainOwner(cluster, ip, owner), ip);
    await connections.closeAndAssert();
    await cluster.undrain(owner);
  });

  test('a dead node loses its share, and gets it back', async () => {
    const { ip, owner } = await serve('dead');
    const dead = nodes[1] ?? assert.fail();
    await cluster.lab.segment().disconnect(dead);
    await shared(owner, ip, ['n1', 'n3']);
    await (await LongConnections.open(cluster.client, ip, COUNT)).closeAndAssert();
    await cluster.lab.segment().connect(dead);
    await shared(owner, ip);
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
      // By its third connection, the owner has seen the result of an earlier one.
      await waitFor(() => server.lines.filter(({ text }) => text.endsWith(owner.ip)).length >= 3, {
        describe: 'connections of the owner to the health check port',
      });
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
    await sleep(1_000);
    assert.deepEqual(await sharersOn(owner, ip), ['n1', 'n3']);
    await openHealthPort();
    await shared(owner, ip);
    const [checked = ''] = (await api.waitForAddresses('checked')).addresses;
    await api.deleteService('checked');
    await waitFor(async () => (await cluster.holders(checked)).length === 0, {
      describe: `no host with ${checked}`,
    });
  });

  test('with externalTrafficPolicy Local, a host that is not a node owns the VIP, and nodes with an endpoint serve it', async () => {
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
    await connections.closeAndAssert();
    await untilRulesOnAll(ip);
    // Programs on both hosts reach it, too. Those on the owner have the VIP as their source, so they cannot send after it has left.
    await (await LongConnections.open(owner, ip, 5)).closeAndAssert();
    const own = await LongConnections.open(cluster.others(owner)[0] ?? assert.fail(), ip, 5);
    await drainOwner(cluster, ip, owner);
    await own.closeAndAssert();
    await cluster.undrain(owner);
    await cluster.setEndpoints('local', nodes.slice(0, 1));
    await rules();
    await shared(await cluster.ownerOf(ip), ip, ['n1']);
    await (await LongConnections.open(cluster.client, ip, COUNT)).closeAndAssert();
  });

  test('IPv6, also from the hosts themselves', async () => {
    const spec = { ipFamilies: ['IPv6'], ports: [{ port: 80, nodePort: 30_086 }] };
    const { ip, owner } = await cluster.serve({ name: 'six', spec });
    await proxies.serve({ [ip]: 'Local' }, { nodePorts: { [ip]: 30_086 } });
    await untilRulesOnAll(ip);
    // A node that gets its share later would take connections from the others.
    await waitFor(async () => (await sharesOn(owner, ip)).size === NODES.length && isSpreading(owner, ip), {
      describe: 'a share for each node',
    });
    for (const from of [cluster.client, ...cluster.hosts])
      await (await LongConnections.open(from, ip, 10)).closeAndAssert();
  });

  test('every host names the same node for a client, and says that a node behind a router gets nothing', async () => {
    await cluster.createNodes([{ name: 'far', ip: '10.99.0.5' }]);
    const { ip, owner } = await serve('explained');
    const explained = async (host: LabHost) => {
      const address = await explain(host, ip, `${cluster.client.ip}:40000`);
      return { client: address.client?.[0]?.host, shares: address.sharing?.hosts };
    };
    // The hosts learn of the Node, the Service and its owner at different times.
    await waitFor(
      async () => {
        const [one, other] = await Promise.all(cluster.hosts.map(explained));
        assert.deepEqual(one, other);
        return NODES.includes(one?.client ?? '') && one?.shares?.some(({ name }) => name === 'far');
      },
      { describe: 'the same explanation on both hosts' },
    );
    const { stdout } = await cluster.lbd(owner).lbctl(['explain', ip]);
    assert.match(stdout, /^ {2}n2 +node .*; gets \d+ % /m);
    assert.match(stdout, /^ {2}far +node .*no connections: .*no address .*subnet/m);
  });
});

test('a kill and a restart of lbd on the owner keep the connections on nodes without lbd', {
  skip: SKIP,
}, async () => {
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
    const untilSharedBy = (count: number) =>
      waitFor(async () => (await sharesOn(host, ip)).size === count && isSpreading(host, ip), {
        describe: `shares for ${count} nodes`,
        everyMs: TABLE_POLL_MS,
      });
    await untilSharedBy(nodes.length);
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    for (const how of ['restart', 'kill'] as const) {
      await manager.restartUntilRules('netdev lbd', how);
      await connections.roundTrip();
    }
    // Without the API server, the new lbd writes its rules from what it knew.
    await cluster.lab.apiServer.fault('refuseConnections');
    await manager.restartUntilRules('netdev lbd', 'kill');
    await connections.closeAndAssert();
    await cluster.lab.segment().disconnect(cluster.lab.host('n1'));
    await untilSharedBy(nodes.length - 1);
    await (await LongConnections.open(cluster.client, ip, COUNT)).closeAndAssert();
  } finally {
    await cluster.close();
  }
});
