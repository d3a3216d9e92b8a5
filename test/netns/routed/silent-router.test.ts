import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  firewallLab,
  HOST_VIPS,
  POD_VIPS,
  untilHairpinRules,
  VIP_TABLES,
} from '../../support/firewall-lab.ts';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { sleep } from '../../support/wait.ts';

const STREAM = `require('node:net')
  .createServer({ noDelay: true }, (socket) => setInterval(() => socket.write('x'), 100, socket.on('error', () => {})))
  .listen({ port: 81, host: '::' }, () => console.log('listening'))`;
/** An IPv4 stream from a pod and an IPv6 stream from the host. The client sends nothing but ACKs. */
const RECEIVER = `for (const [host, port] of [['${POD_VIPS[0]}', 80], ['${HOST_VIPS[1]}', 81]])
  require('node:net').connect({ host, port }).once('data', () => console.log('receiving ' + port)).resume()`;

/** The router counts the requests for its own addresses, and answers none. */
const TOO_BUSY = `table arp busy { chain in { type filter hook input priority 0; arp operation request arp daddr ip 10.77.0.1 counter drop; }; }
table ip6 busy { chain in { type filter hook input priority 0; icmpv6 type nd-neighbor-solicit counter drop; }; }`;

test('an automatic path ends when its router dies, but not while it is quiet or busy', {
  skip: SKIP,
}, async () => {
  await using lab = await firewallLab();
  const { cluster, h1, client, firewall } = lab;
  const inPod = ['ip', 'netns', 'exec', 'pod-h1'];
  await lab.serve('Local');
  await firewall.ipBatch(['addr add fe80::1/64 dev eth0 nodad']);
  await h1.ipBatch(['route replace default via fe80::1 dev eth0']);
  // The kernels never doubt the router, so only lbd's own probes can end a path.
  for (const host of [h1, client])
    await host.ipBatch(
      ['10.77.0.1', 'fd77::1', 'fe80::1'].map(
        (ip) => `neighbour replace ${ip} lladdr ${firewall.nic('eth0').mac} dev eth0`,
      ),
    );
  await h1.run([
    ...inPod,
    'nft',
    'table ip stream { chain pre { type nat hook prerouting priority dstnat; meta l4proto tcp redirect to :81; }; }',
  ]);
  for (const prefix of [[], inPod])
    await (await h1.spawn([...prefix, process.execPath, '-e', STREAM])).waitForLine(/listening/);
  const lbd = await cluster.startLbd(h1, { toml: VIP_TABLES });
  await untilHairpinRules(h1, 2);
  const changes = () => (lbd.process.stdout + lbd.process.stderr).match(/source-routing\.changed/g)?.length;

  await firewall.run(['nft', '-f', '-'], { stdin: TOO_BUSY });
  await sleep(2_000);
  for (const family of ['arp', 'ip6'])
    assert.match(await listed(firewall, `table ${family} busy`), /packets 0 /);
  const before = changes() ?? assert.fail('no change was logged');
  const receiver = await client.spawn([process.execPath, '-e', RECEIVER]);
  for (const port of [80, 81]) await receiver.waitForLine(new RegExp(`receiving ${port}`));
  await sleep(5_000);
  assert.equal(changes(), before);
  await firewall.run(['nft', 'delete table arp busy; delete table ip6 busy']);

  await cluster.lab.segment().disconnect(firewall);
  await untilHairpinRules(h1, 0);
  await receiver.stop('SIGKILL');
  // Without the client, only the answers to probes can bring the paths back.
  await cluster.lab.segment().disconnect(client);
  await cluster.lab.segment().connect(firewall);
  await untilHairpinRules(h1, 2);
});
