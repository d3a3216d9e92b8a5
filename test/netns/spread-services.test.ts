import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { Explanation } from '../../src/daemon/types.ts';
import { Datagrams } from '../support/clients/datagrams.ts';
import { LongConnections } from '../support/clients/long-connections.ts';
import { aliveMembers, Cluster, SLOW_TIMERS } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { NO_RELEASED, releasedBinary } from '../support/released.ts';
import { SKIP } from '../support/scenario.ts';
import { HealthServer } from '../support/stand-ins/health-server.ts';
import { Nodes, type ServiceRules } from '../support/stand-ins/kube-proxy.ts';
import { ServiceManager } from '../support/stand-ins/service-manager.ts';
import { unixRequest } from '../support/unix-http.ts';
import { sleep, waitFor } from '../support/wait.ts';

/** What Services can ask for works as before when all hosts serve their address together. */

const LIFETIME_S = 3;
const TOML = `[kubernetes]\nhealth_check_node_ports = true\n[local]\nlifetime = "${LIFETIME_S}s"\nspread = true\n`;
const EXCLUDE = 'node.kubernetes.io/exclude-from-external-load-balancers';
const COUNT = 60;
const CLIENTS = 8;

/** Connects from each address, sends a byte, and prints \`yes\` when it comes back. */
const CONNECT = `
import socket, sys
for own in sys.argv[2:]:
    try:
        s = socket.create_connection((sys.argv[1], 80), 1.5, (own, 0)); s.sendall(b'x'); s.recv(1); print('yes')
    except OSError: print('no')
`;

/** New connections that the owner has given to each host that has a share of the address. */
async function sharesOn(owner: LabHost, ip: string): Promise<ReadonlyMap<string, number>> {
  const { stdout } = await owner.run(['nft', 'list', 'table', 'netdev', 'lbd'], { mayFail: true });
  // The owner may have other addresses with other hosts.
  const index = new RegExp(`${ip} \\. tcp \\. \\d+ : goto \\w+-(\\d+)`).exec(stdout)?.[1];
  const buckets = new RegExp(`map hosts-${index} \\{[^}]*\\}[^}]*\\}`).exec(stdout)?.[0] ?? '';
  const chains = new Set([...buckets.matchAll(/goto ([\w.-]+)/g)].map(([, chain = '']) => chain));
  const counted = stdout.matchAll(/chain ([\w.-]+) \{\s+tcp flags syn.*counter packets (\d+)/g);
  return new Map([...counted].flatMap(([, name = '', n]) => (chains.has(name) ? [[name, Number(n)]] : [])));
}

/** The share of each host, and why another has none, as `lbctl explain` on this host says. */
async function explainedShares(host: LabHost, ip: string) {
  const { text } = await unixRequest(host.outside('/run/lbd/lbd.sock'), 'GET', `/v1/explain?subject=${ip}`);
  const { addresses } = JSON.parse(text) as Partial<Explanation>;
  const { obstacle, hosts = [] } = addresses?.[0]?.sharing ?? {};
  return { obstacle, hosts: hosts.toSorted((one, other) => (one.name < other.name ? -1 : 1)) };
}

/** Whether the kernel of the host passes connections to the address on. */
async function sharesOut(host: LabHost, ip: string): Promise<boolean> {
  const { stdout } = await host.run(['nft', 'list', 'set', 'netdev', 'lbd', 'addresses-v4']);
  return stdout.includes(`${ip} `);
}

function shared(owner: LabHost, ip: string, count: number): Promise<unknown> {
  return waitFor(async () => (await sharesOn(owner, ip)).size === count, {
    describe: `shares for ${count} hosts`,
    timeoutMs: 20_000,
  });
}

describe('Services whose address all hosts serve together', { skip: SKIP }, () => {
  let cluster: Cluster;
  let nodes: Nodes;
  const clients = Array.from({ length: CLIENTS }, (_, index) => `10.77.0.${101 + index}`);

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      toml: TOML,
      gossip: `${SLOW_TIMERS}\nexclude_not_ready = true`,
    });
    nodes = await Nodes.start(cluster.hosts);
    await cluster.client.ipBatch(clients.map((ip) => `addr add ${ip}/24 dev eth0`));
    await cluster.createNodes();
    await cluster.setReady(cluster.hosts, true);
    const [first, ...others] = cluster.hosts;
    // The clock of one host differs, as after an early boot.
    if (first !== undefined) await cluster.startLbd(first, { uptimeS: 90_000 });
    await Promise.all(others.map((host) => cluster.startLbd(host)));
    await cluster.joined();
  });
  after(() => cluster?.close());

  async function serve(name: string, spec: Record<string, unknown>, rules?: (ip: string) => ServiceRules) {
    const { ip, owner } = await cluster.serve({ name, spec });
    await nodes.serve({ [ip]: 'Local' }, rules?.(ip));
    // The owner may have shares for the addresses of earlier tests already.
    await waitFor(() => sharesOut(owner, ip), {
      describe: `${owner.name} to share ${ip} out`,
      timeoutMs: 20_000,
    });
    await shared(owner, ip, 3);
    return { ip, owner };
  }

  async function connect(ip: string, from: readonly string[]): Promise<readonly string[]> {
    const { stdout } = await cluster.client.run(['python3', '-c', CONNECT, ip, ...from]);
    return stdout.trim().split('\n');
  }

  test('with sessionAffinity ClientIP, all connections of a client are on one host', async () => {
    const { ip } = await serve('sticky', { sessionAffinity: 'ClientIP' });
    const used = new Set<string>();
    for (const client of clients) {
      // The answer names the host, which then closes the connection.
      const urls = Array.from({ length: 6 }, () => `http://${ip}/`);
      const { stdout } = await cluster.client.run(['curl', '-sfw', '\n', '--interface', client, ...urls]);
      const hosts = stdout.trim().split('\n');
      assert.deepEqual([hosts.length, new Set(hosts).size], [6, 1], `${client}: ${hosts}`);
      used.add(hosts[0] ?? '');
    }
    assert.ok(used.size > 1, 'different clients are on different hosts');
  });

  test('loadBalancerSourceRanges see the address of the client on each host', async () => {
    const allowed = '10.77.0.104';
    const spec = { loadBalancerSourceRanges: [`${allowed}/32`] };
    const { ip } = await serve('ranges', spec, (each) => ({ sourceRanges: { [each]: allowed } }));
    const answers = await connect(ip, [...clients, ...Array.from({ length: 12 }, () => allowed)]);
    const expected = clients.map((client) => (client === allowed ? 'yes' : 'no'));
    assert.deepEqual(answers, [...expected, ...Array.from({ length: 12 }, () => 'yes')]);
  });

  test('several Services on one address are all served by all hosts', async () => {
    const annotations = { 'lbd.io/sharing-key': 'one' };
    const { api } = cluster.lab;
    await api.createService({ name: 'tcp', annotations, spec: { ports: [{ port: 80 }] } });
    const [ip = ''] = (await api.waitForAddresses('tcp')).addresses;
    const spec = { ports: [{ port: 80, protocol: 'UDP' }] };
    const second = { ...annotations, 'lbd.io/addresses': ip };
    await api.createService({ name: 'udp', annotations: second, spec });
    assert.deepEqual((await api.waitForAddresses('udp')).addresses, [ip]);
    const owner = await cluster.ownerOf(ip);
    await nodes.serve({ [ip]: 'Local' });
    const hasBoth = async () => {
      const { stdout } = await owner.run(['nft', 'list', 'map', 'netdev', 'lbd', 'ports-v4'], {
        mayFail: true,
      });
      return [`${ip} . tcp . 80`, `${ip} . udp . 80`].every((port) => stdout.includes(port));
    };
    await waitFor(hasBoth, { describe: 'both ports', timeoutMs: 20_000 });
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    assert.equal((await connections.close()).alive, COUNT);
  });

  test('a host without an endpoint, a ready kube-proxy or a working Node gets no new connections, and keeps those that it has', async () => {
    const { api } = cluster.lab;
    await cluster.setEndpoints('endpoints', cluster.hosts);
    await api.createService({ name: 'endpoints', spec: { externalTrafficPolicy: 'Local' } });
    const [ip = ''] = (await api.waitForAddresses('endpoints')).addresses;
    const service = await api.getService('endpoints');
    const proxies = new Map<LabHost, HealthServer>();
    for (const host of cluster.hosts) proxies.set(host, await HealthServer.start(host, service));
    const owner = await cluster.ownerOf(ip);
    await nodes.serve({ [ip]: 'Local' });
    await shared(owner, ip, 3);
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    const left = cluster.others(owner)[0] ?? assert.fail();
    const loses = (why: string, timeoutMs = 20_000) =>
      waitFor(
        async () => {
          const shares = await sharesOn(owner, ip);
          return shares.size === 2 && !shares.has(`to-${left.ip}`);
        },
        {
          describe: `no share ${why}`,
          timeoutMs,
        },
      );

    await cluster.setEndpoints('endpoints', [owner, ...cluster.others(owner).slice(1)]);
    await loses('without an endpoint');
    await cluster.setEndpoints('endpoints', cluster.hosts);
    await shared(owner, ip, 3);

    await proxies.get(left)?.answer(503);
    await loses('while kube-proxy is not ready');
    await proxies.get(left)?.answer(200);
    await shared(owner, ip, 3);
    const outcome = await connections.close();
    assert.equal(outcome.alive, COUNT, JSON.stringify(outcome));

    await cluster.setReady([left], false);
    // lbd believes it after 30 s.
    await loses('while its Node does not work', 60_000);
    await cluster.setReady([left], true);
    await shared(owner, ip, 3);

    const others = await LongConnections.open(cluster.client, ip, COUNT);
    await cluster.setEndpoints('endpoints', cluster.others(owner));
    const next = await cluster.ownerOf(ip, { but: [owner] });
    const sharers = async () => (await explainedShares(next, ip)).hosts.filter(({ share }) => share > 0);
    await waitFor(async () => (await sharers()).length === 2, {
      describe: 'shares for the hosts with endpoints',
    });
    const afterMove = await others.close();
    assert.equal(afterMove.alive, COUNT, `the owner lost its last endpoint: ${JSON.stringify(afterMove)}`);
  });

  test('hosts whose lbd restarts without the API server go on with the same shares as the others', async () => {
    const { api, apiServer } = cluster.lab;
    const [left, ...others] = cluster.hosts;
    assert.ok(left);
    await cluster.setEndpoints('bound', others);
    await api.createService({ name: 'bound', spec: { externalTrafficPolicy: 'Local' } });
    const [bound = ''] = (await api.waitForAddresses('bound')).addresses;
    const service = await api.getService('bound');
    for (const host of others) await HealthServer.start(host, service);
    await api.createService({ name: 'free' });
    const [free = ''] = (await api.waitForAddresses('free')).addresses;
    await nodes.serve({ [bound]: 'Local', [free]: 'Local' });
    const sharesBy = async (host: LabHost) => {
      const { obstacle, hosts } = await explainedShares(host, bound);
      // The first node lacks an endpoint of this Service as well. Either reason is right.
      const shares = hosts.map(({ name, share }) => ({ name, share }));
      return [{ obstacle, shares }, await explainedShares(host, free)];
    };
    const areAgreed = async () => {
      const [first, ...more] = (await Promise.all(cluster.hosts.map(sharesBy))).map((all) =>
        // After a restart, lbd knows only that the node gets no share while another one may serve.
        JSON.stringify(all).replaceAll(', and another host is eligible', ''),
      );
      return more.every((each) => each === first) ? first : undefined;
    };
    // Before its trial has ended, another reason speaks against the first node.
    const isShared = (shares = '') =>
      shares.match(/"share":0\.\d+/g)?.length === 2 * others.length && !shares.includes('has not shown yet');
    const out = {
      'has the label': (isOut: boolean) => cluster.labelNode(left, { [EXCLUDE]: isOut ? '' : null }),
      'is excluded': (isOut: boolean) =>
        cluster.setConditions([left], { Ready: true, NetworkUnavailable: isOut }),
    };
    for (const [reason, setOut] of Object.entries(out)) {
      await setOut(true);
      const before = await waitFor(
        async () => {
          const agreed = await areAgreed();
          // Until their watches are back, hosts still agree on the reason of the previous case.
          return isShared(agreed) && agreed?.includes(reason) ? agreed : undefined;
        },
        { describe: `two shares of each address on all hosts, as a node ${reason}`, timeoutMs: 20_000 },
      );

      // lbd writes the file a moment after a change.
      const remembers = async (host: LabHost) =>
        JSON.parse(await host.readFile('/var/lib/lbd/endpoints.json')).yielding.some(
          (entry: { readonly node: string }) =>
            entry.node === left.name && JSON.stringify(entry).includes(reason),
        );
      for (const host of others)
        await waitFor(() => remembers(host), {
          describe: `${host.name} to remember that ${left.name} gets no share`,
        });
      await apiServer.fault('refuseConnections');
      // They own both addresses.
      for (const host of others) {
        await cluster.lbd(host).stop('SIGTERM');
        await cluster.startLbd(host);
      }
      await waitFor(async () => (await areAgreed()) === before, {
        describe: `the same shares on all hosts: ${before}`,
        timeoutMs: 20_000,
      });
      for (const ip of [bound, free]) assert.equal((await sharesOn(await cluster.ownerOf(ip), ip)).size, 2);
      await apiServer.fault('clear');
      await setOut(false);
      await cluster.joined();
    }
  });

  test('when lbd hangs, the kernel ends sharing soon after the lifetime of the address', async () => {
    const { ip, owner } = await serve('hangs', {});
    cluster.lbd(owner).process.kill('SIGSTOP');
    await cluster.ownerOf(ip, { but: [owner] });
    assert.equal(await sharesOut(owner, ip), true, 'clients learn late of the new owner');
    await waitFor(async () => !(await sharesOut(owner, ip)), {
      describe: 'the end of sharing',
      timeoutMs: LIFETIME_S * 1_000 + 6_000,
    });
    cluster.lbd(owner).process.kill('SIGCONT');
    await cluster.joined();
  });
});

test('hosts share nothing until the last one is upgraded, and its upgrade loses no connection and no packet', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  ServiceManager.build();
  const cluster = await Cluster.start({ hosts: 3, toml: '[local]\nspread = true\n', gossip: SLOW_TIMERS });
  try {
    const nodes = await Nodes.start(cluster.hosts);
    const [old, ...others] = cluster.hosts;
    assert.ok(old);
    const toml = cluster.toml(old);
    const manager = await ServiceManager.start(
      cluster.lab,
      old,
      toml.replace('spread = true\n', ''),
      releasedBinary(),
    );
    await Promise.all(others.map((host) => cluster.startLbd(host)));
    for (const host of others)
      await cluster.lbd(host).waitForStatus((status) => aliveMembers(status).length === 3, {
        describe: 'three hosts',
      });
    const ports = ['TCP', 'UDP'].map((protocol) => ({ name: protocol.toLowerCase(), protocol, port: 80 }));
    // One address of the host that is upgraded, and one of another host.
    const served = new Map<boolean, string>();
    const owners = new Map<string, LabHost>();
    for (let index = 0; served.size < 2; index++) {
      const { ip, owner } = await cluster.serve({ name: `upgrade-${index}`, spec: { ports } });
      served.set(owner === old, ip);
      owners.set(ip, owner);
    }
    const ips = [...served.values()];
    await nodes.serve(Object.fromEntries(ips.map((ip) => [ip, 'Local'])));
    const problem = new RegExp(`${old.name} keeps other hosts from sharing`);
    for (const host of others)
      await cluster
        .lbd(host)
        .waitForStatus(({ problems }) => problems.some(({ text }) => problem.test(text)), {
          describe: 'a problem that names the old host',
        });
    const clients = Array.from({ length: CLIENTS }, (_, index) => `10.77.0.${101 + index}`);
    await cluster.client.ipBatch(clients.map((ip) => `addr add ${ip}/24 dev eth0`));
    const connections = await Promise.all(ips.map((ip) => LongConnections.open(cluster.client, ip, COUNT)));
    const datagrams = await Promise.all(ips.map((ip) => Datagrams.start(cluster.client, ip, clients)));
    for (const host of others) for (const ip of ips) assert.equal((await sharesOn(host, ip)).size, 0);
    await manager.upgrade(toml);
    for (const ip of ips) {
      const owner = await cluster.ownerOf(ip);
      assert.equal(owner, owners.get(ip));
      await shared(owner, ip, 3);
    }
    for (const each of datagrams) {
      const { sent, lost } = await each.stop();
      context.diagnostic(`${lost} of ${sent} datagrams lost`);
      assert.equal(lost, 0, `of ${sent}`);
    }
    for (const each of connections) {
      const outcome = await each.close();
      assert.equal(outcome.alive, COUNT, JSON.stringify(outcome));
    }
    await manager.stop();
  } finally {
    await cluster.close();
  }
});

test('among more hosts than a packet can visit, connections that the owner served alone outlive the start of sharing', {
  skip: SKIP,
}, async () => {
  const cluster = await Cluster.start({ hosts: 10 });
  try {
    const nodes = await Nodes.start(cluster.hosts);
    await cluster.startAll();
    const annotations = { 'lbd.io/spread': 'true' };
    const { ip, owner } = await cluster.serve({ name: 'alone' });
    await nodes.serve({ [ip]: 'Local' });
    const connections = await LongConnections.open(cluster.client, ip, 2 * COUNT);
    await cluster.lab.api.expect(
      'PATCH',
      '/api/v1/namespaces/default/services/alone',
      { metadata: { annotations } },
      'application/merge-patch+json',
    );
    await shared(owner, ip, cluster.hosts.length);
    // Only an answer after the last change of the shares shows that a connection is found.
    await sleep(1_000);
    const outcome = await connections.close();
    assert.equal(outcome.alive, 2 * COUNT, JSON.stringify(outcome));
  } finally {
    await cluster.close();
  }
});
