import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { answeringPods } from '../../support/clients/answering-pods.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { needsRealRoot } from '../../support/real-root.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { TIMEOUT_MS } from '../../support/wait.ts';

const DROP_VIPS = `table inet vips {
  chain prerouting { type filter hook prerouting priority raw; tcp dport 80 drop; }
}`;

describe('the stand-in for Cilium', { skip: SKIP || needsRealRoot('to load eBPF programs') }, () => {
  let lab: Lab;
  let nodes: Nodes;

  before(async () => {
    lab = await createLab({ hosts: { h1: {}, h2: {}, client: {} } });
    const hosts = [lab.host('h1'), lab.host('h2')];
    nodes = await Nodes.startWithCilium(hosts);
    for (const host of hosts) await host.run(['nft', '-f', '-'], { stdin: DROP_VIPS });
  });
  after(() => lab?.close());

  for (const [vip, address, bits] of [
    ['198.51.100.1', 'ip', 32],
    ['2001:db8::1', 'ip6', 128],
  ] as const)
    test(`translates ${vip} before netfilter, and only the first node knows a connection`, async () => {
      const [h1, h2, client] = [lab.host('h1'), lab.host('h2'), lab.host('client')];
      await client.ipBatch([`route add ${vip} via ${h1[address]}`]);
      await nodes.serve({ [vip]: 'Local' }, { sourceRanges: { [vip]: `${h2[address]}/${bits}` } });
      assert.equal(await answeringPods(client, vip, 200), 'timeout');
      await nodes.serve({ [vip]: 'Local' }, { sourceRanges: { [vip]: `${client[address]}/${bits}` } });
      assert.equal(await answeringPods(client, vip), 'h1');
      await nodes.serve({ [vip]: 'Cluster' }, { podsOn: { [vip]: [] } });
      const connect = `import socket; socket.create_connection(('${vip}', 80), ${TIMEOUT_MS / 2_000})`;
      assert.match(
        (await client.run(['python3', '-c', connect], { mayFail: true })).stderr,
        /ConnectionRefusedError/,
      );
      await nodes.serve({ [vip]: 'Cluster' });
      assert.equal(await answeringPods(client, vip), 'h1 h2');
      const connections = await LongConnections.open(client, vip, 10);
      await nodes.cilium(h1).restartAgent();
      assert.equal((await connections.roundTrip()).alive, 10);
      await client.ipBatch([`route replace ${vip} via ${h2[address]}`]);
      await connections.closeAndAssert({ ended: 10 });
    });
});
