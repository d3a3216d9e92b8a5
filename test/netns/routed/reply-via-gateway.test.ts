import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  answers,
  firewallLab,
  get,
  HOST_VIPS,
  LAYER2_VIPS,
  POD_VIPS,
  REPLY_DIRECTLY,
  routesVia,
  VIP_TABLES,
} from '../../support/firewall-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const FILE_BYTES = 50_000;
const FILE_SERVER = `require('node:http')
  .createServer((request, response) => response.end('x'.repeat(${FILE_BYTES})))
  .listen({ port: 81, host: '::' }, () => console.log('listening'))`;

test('replies from routed VIPs pass a stateful firewall exactly if the requests did', {
  skip: SKIP,
}, async () => {
  await using lab = await firewallLab();
  const { cluster, h1, h2, client, firewall } = lab;
  const lbd = await cluster.startLbd(h1, { toml: `${VIP_TABLES}${REPLY_DIRECTLY}` });
  await answers(firewall, [...POD_VIPS, ...HOST_VIPS]);
  assert.deepEqual(await Promise.all(POD_VIPS.map((vip) => get(client, vip))), ['', '']);

  // As after a boot: the firewall still knows the host's MAC, and the host has no reason to ask for the firewall's.
  await h1.ipBatch(['neighbour flush dev eth0']);
  await lbd.reload(VIP_TABLES);
  await answers(client, POD_VIPS, ['h1', 'h2']);
  await answers(client, HOST_VIPS);
  await lab.serve('Local');
  await answers(client, POD_VIPS);

  await answers(client, [...LAYER2_VIPS, h1.ip, h1.ip6]);
  for (const host of [h1, h2, firewall]) await answers(host, HOST_VIPS);
  await answers(h1, HOST_VIPS, ['h1'], ['ip', 'netns', 'exec', 'pod-h1']);
  for (const host of [client, h2]) await host.ipBatch(routesVia(h1));
  await answers(client, [...POD_VIPS, ...HOST_VIPS]);
  await answers(h2, HOST_VIPS);
  await answers(h2, HOST_VIPS, ['h1'], ['ip', 'netns', 'exec', 'pod-h2']);

  const state = async () =>
    (await h1.run(['sh', '-c', 'ip rule; ip -6 rule; ip route show table all; nft list tables'])).stdout;
  const traces = /10785:|table 117\d{6}|lbd-replies/g;
  assert.equal((await state()).match(traces)?.length, 8);
  await lbd.reload(`${VIP_TABLES}${REPLY_DIRECTLY}`);
  await waitFor(async () => (await state()).match(traces) === null, { describe: 'no rule, route or table' });
});

test('large replies reach a client with jumbo frames through a router without them', {
  skip: SKIP,
}, async () => {
  await using lab = await firewallLab({ mtu: 9_000 });
  const { cluster, h1, client } = lab;
  // A lab's links do not check the size of a packet that is yet to be segmented.
  await h1.ipBatch(['link set eth0 gso_max_segs 1']);
  const server = await h1.spawn([process.execPath, '-e', FILE_SERVER]);
  await server.waitForLine(/listening/);
  await cluster.startLbd(h1, { toml: VIP_TABLES });
  await answers(client, HOST_VIPS);
  for (const vip of [HOST_VIPS[0], `[${HOST_VIPS[1]}]`]) {
    const { stdout } = await client.run(['curl', '-gsS', '-m', '20', `http://${vip}:81/`]);
    assert.equal(stdout.length, FILE_BYTES);
  }
});
