import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { answeringPods } from '../../support/clients/answering-pods.ts';
import { assertAlive, closeAll, countPackets, EbpfLab, PER_VIP } from '../../support/ebpf-lab.ts';
import { needsRealRoot } from '../../support/real-root.ts';
import { SKIP } from '../../support/scenario.ts';

/** The wiring of the eBPF program. test/slow/features/ebpf-*.test.ts have restarts, faults and other networks. */

describe('where Cilium replaces kube-proxy', { skip: SKIP || needsRealRoot('to load eBPF programs') }, () => {
  let lab: EbpfLab;
  let clusterVips: readonly string[];

  before(async () => {
    lab = await EbpfLab.start({ enabled: false });
    clusterVips = await lab.serve('cluster', 'Cluster');
    await lab.serve('local', 'Local');
    await lab.moveTo(lab.h3);
  });
  after(() => lab?.close());

  test('with enabled = false, nothing is loaded and a drain resets all connections', async () => {
    const groups = await lab.connect();
    await lab.moveTo(lab.h1);
    await closeAll(groups, PER_VIP * lab.vips.length);
    assert.deepEqual(await lab.nodes.cilium(lab.h1).helperSocket.helpers(), []);
    await lab.untilPrograms(lab.h1, 0);
    await lab.untilState(lab.h1, undefined);
  });

  test('by default, connections survive three drains in a row, in both families and policies', async () => {
    await lab.setEnabled(true);
    const groups = [];
    for (const next of [lab.h2, lab.h3, lab.h1]) {
      groups.push(...(await lab.connect()));
      await lab.moveTo(next);
      await assertAlive(groups, `the move to ${next.name}`);
    }
    await closeAll(groups);
  });

  test('new connections avoid a dead node', async () => {
    await lab.cluster.lab.segment().disconnect(lab.h3);
    await lab.untilAnswering(clusterVips, 'h1 h2');
    const { client } = lab.cluster;
    const { stdout: rules } = await lab.h1.run(['nft', 'list', 'ruleset']);
    for (const vip of clusterVips) {
      const toClient = vip.includes(':') ? `ip6 daddr ${client.ip6}` : `ip daddr ${client.ip}`;
      const unmasqueraded = await countPackets(lab.h1, `${toClient} tcp sport 8080 tcp flags == syn|ack`);
      assert.equal(await answeringPods(client, vip), 'h1 h2');
      assert.ok((await unmasqueraded()) > 0, 'local pods are not masqueraded');
      assert.match(rules, new RegExp(`set local-pods [^}]*${vip} `), 'only for their own VIP');
    }
  });

  test('a stop leaves nothing attached', async () => {
    await lab.untilPrograms(lab.h2, 1);
    await lab.manager(lab.h2).stop();
    await lab.untilPrograms(lab.h2, 0);
  });
});
