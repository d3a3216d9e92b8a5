import assert from 'node:assert/strict';
import { test } from 'node:test';
import { followOwner } from '../../support/clients/follow-owner.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { isSpreading } from '../../support/spread-lab.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

/** Connects to one address after the other until its input ends, and prints what failed. */
const CONNECT = `
import select, socket, sys, time
count = 0
while not select.select([sys.stdin], [], [], 0.003)[0]:
    ip = sys.argv[1 + count % (len(sys.argv) - 1)]; count += 1
    try:
        s = socket.create_connection((ip, 80), ${TIMEOUT_MS / 1_000}); s.sendall(b'x'); s.recv(1); s.close()
    except OSError as error:
        print(ip, error, flush=True)
    if count == len(sys.argv): print('started', flush=True)
print(count, 'connections', flush=True)
`;
const ADDRESSES = 6;
const CONNECTIONS = 10;

async function hasRules(host: LabHost, ips: readonly string[]): Promise<boolean> {
  const stdout = await listed(host, 'table netdev lbd');
  return ips.every((ip) => stdout.includes(`${ip} . tcp . 80`));
}

test('a host that is not a node forwards the first connections whenever a VIP moves to it', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3, toml: '[local]\nspread = true\n' });
  try {
    const [edge, ...others] = cluster.hosts;
    assert.ok(edge);
    await cluster.createNodes(others);
    const nodes = await Nodes.start(others);
    await cluster.startAll();
    const served = [];
    for (let index = 0; index < ADDRESSES; index++)
      served.push(await cluster.serve({ name: `web-${index}` }));
    const ips = served.map(({ ip }) => ip);
    await nodes.serve(Object.fromEntries(ips.map((ip) => [ip, 'Cluster'])));
    assert.ok(served.some(({ owner }) => owner === edge));
    // The rules for a new Service follow a moment after its address, as those of kube-proxy do.
    await waitFor(() => hasRules(edge, ips), { describe: `rules for all addresses on ${edge.name}` });
    for (const { ip, owner } of served)
      await waitFor(() => isSpreading(owner, ip), {
        describe: `${owner.name} to pass on connections to ${ip}`,
      });
    const client = await cluster.client.spawn(['python3', '-c', CONNECT, ...ips]);
    await client.waitForLine(/^started$/);
    // Addresses move to the edge, away from it, and back.
    for (const host of [...others, edge]) {
      await cluster.drain(host);
      await cluster.undrain(host);
    }
    client.endInput();
    await client.waitForLine(/connections$/);
    context.diagnostic(client.stdout);
    assert.match(client.stdout, /^started\n\d+ connections\n$/);
  } finally {
    await cluster.close();
  }
});

test('a host that is not a node and has just started acquires a VIP only once its rules are in place', {
  skip: SKIP,
}, async () => {
  const toml = '[local]\nspread = true\n';
  const cluster = await Cluster.start({ hosts: 2, toml, others: ['n1'] });
  try {
    const [owner, standby] = cluster.hosts;
    assert.ok(owner && standby);
    const node = cluster.lab.host('n1');
    await cluster.createNodes([node]);
    const proxies = await Nodes.start([node]);
    await cluster.startLbd(owner);
    const { ip } = await cluster.serve({ name: 'web' });
    await proxies.serve({ [ip]: 'Local' });
    await waitFor(() => isSpreading(owner, ip), { describe: `the rules of ${owner.name}` });
    const connections = await LongConnections.open(cluster.client, ip, CONNECTIONS);
    // A drained host offers its addresses as soon as another host appears.
    await Promise.all([cluster.drain(owner), cluster.startLbd(standby)]);
    await waitFor(() => hasRules(standby, [ip]), { describe: `the rules of ${standby.name}` });
    await followOwner(cluster, ip, owner);
    await connections.closeAndAssert();
  } finally {
    await cluster.close();
  }
});
