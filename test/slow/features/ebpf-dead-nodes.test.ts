import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { answeringPods } from '../../support/clients/answering-pods.ts';
import { assertAlive, closeAll, countPackets, EbpfLab, GIVE_UP_MS, PER_VIP } from '../../support/ebpf-lab.ts';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

/** A process of the host on the Services' port, which Cilium hides at the VIPs. */
const HOST_SERVER = `require('node:net').createServer((socket) => socket.on('error', () => {}).resume().end('host'))
  .listen(80, '::', () => console.log('listening'))`;

describe('a dead node under Cilium', { skip: SKIP }, () => {
  let lab: EbpfLab;
  let open: readonly string[];
  let guarded: readonly string[];
  let local: readonly string[];

  const segment = () => lab.cluster.lab.segment();

  async function killWorker(): Promise<void> {
    await segment().disconnect(lab.h3);
    await lab.untilAnswering([...open, ...guarded], 'h1 h2');
  }

  before(async () => {
    lab = await EbpfLab.start();
    await lab.moveTo(lab.h1);
    const { ip, ip6 } = lab.cluster.client;
    open = await lab.serve('open', 'Cluster');
    guarded = await lab.serve('guarded', 'Cluster', { sourceRanges: [`${ip}/32`, `${ip6}/128`] });
    local = await lab.serve('local', 'Local');
    await (await lab.h1.spawn([process.execPath, '-e', HOST_SERVER])).waitForLine(/listening/);
    await lab.untilOwner(lab.h1);
  });
  after(() => lab?.close());

  // First, because the program also stays for some minutes after a VIP has arrived.
  test('without the key, new connections fail again, and the program stays until the redirected ones have ended', async () => {
    await killWorker();
    const groups = await lab.connect(open);
    await lab.setEnabled(false, [lab.h1]);
    await lab.untilAnswering(open, 'h1 h2 timeout');
    await lab.untilState(lab.h1, 'detaching');
    await closeAll(groups);
    await lab.untilPrograms(lab.h1, 0);
    await segment().connect(lab.h3);
    await lab.setEnabled(true, [lab.h1]);
    await lab.moveTo(lab.h1);
    await lab.untilAnswering([...open, ...guarded], 'h1 h2 h3');
  });

  test('connections from before and during an outage survive it, and a later drain', async () => {
    const earlier = await lab.connect();
    await killWorker();
    const groups = [...earlier, ...(await lab.connect())];
    await segment().connect(lab.h3);
    await lab.untilAnswering(open, 'h1 h2 h3');
    await waitForEqual(() => listed(lab.h1, 'table ip lbd-dead-nodes'), '', 'no redirects');
    await assertAlive(groups, 'the outage');
    await lab.moveTo(lab.h2);
    await closeAll(groups);
  });

  test('when the owner dies, its connections are reset and new ones avoid its pod', async () => {
    await lab.moveTo(lab.h3);
    // With the policy Cluster, the new owner's Cilium may choose the dead pod, which resets nothing.
    const groups = await lab.connect(local);
    await lab.undrain(lab.h1);
    await killWorker();
    await lab.untilAnswering(local, 'h1');
    await closeAll(groups, PER_VIP * local.length);
  });

  test('clients outside the source ranges reach neither a pod nor a process of the host', async () => {
    const stranger = lab.cluster.lab.host('judge');
    for (const vip of open) assert.equal(await answeringPods(stranger, vip), 'h1 h2');
    // Another node probes the ports that have just answered.
    const isOfStranger = `ether saddr ${stranger.nic('eth0').mac}`;
    const syns = await countPackets(lab.h1, `${isOfStranger} tcp dport { 80, 8080 } tcp flags == syn`);
    for (const vip of guarded) assert.equal(await answeringPods(stranger, vip, GIVE_UP_MS), 'timeout');
    assert.equal(await syns(), 0);
  });

  for (const how of ['restart', 'kill'] as const)
    test(`redirected connections survive a ${how} of lbd, and new ones never reach the host's process`, async () => {
      const groups = await lab.connect(open);
      const seen = new Set<string>();
      let isRestarting = true;
      const restarted = lab
        .manager(lab.h1)
        .restart(how)
        .then(() => lab.untilState(lab.h1, 'attached'))
        .then(() => lab.untilAnswering(open, 'h1 h2'))
        .finally(() => {
          isRestarting = false;
        });
      while (isRestarting)
        for (const vip of open)
          for (const answer of (await answeringPods(lab.cluster.client, vip, GIVE_UP_MS)).split(' '))
            seen.add(answer);
      await restarted;
      assert.deepEqual([...seen.difference(new Set(['h1', 'h2', 'timeout']))], []);
      await closeAll(groups);
    });

  test('redirected connections survive a kill of the helper and a restart of the agent', async () => {
    const groups = await lab.connect(open);
    await lab.nodes.cilium(lab.h1).helperSocket.signalHelpers('SIGKILL');
    await lab.nodes.cilium(lab.h1).restartAgent();
    await lab.untilState(lab.h1, 'attached');
    await lab.untilAnswering(open, 'h1 h2');
    await closeAll(groups);
  });
});
