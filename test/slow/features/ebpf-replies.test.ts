import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { answeringPods } from '../../support/clients/answering-pods.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { assertAlive, closeAll, EbpfLab, GIVE_UP_MS } from '../../support/ebpf-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';

const isLimited = ({ problems }: StatusDocument) => problems.some(({ code }) => code === 'ebpf-limited');

async function withRule(host: LabHost, hook: string, rule: string, run: () => Promise<void>): Promise<void> {
  const stdin = `table inet fault {\nchain rules { type filter hook ${hook} priority 0; ${rule}; }\n}\n`;
  await host.run(['nft', '-f', '-'], { stdin });
  await run().finally(() => host.run(['nft', 'delete table inet fault']));
}

describe("the servers' replies under Cilium, while a node is dead", { skip: SKIP || NO_RELEASED }, () => {
  let lab: EbpfLab;

  before(async () => {
    const released = releasedBinary();
    lab = await EbpfLab.start({ enabled: false });
    await lab.moveTo(lab.h1);
    await lab.serve('web', 'Cluster');
    await lab.untilOwner(lab.h1);
    await lab.nodes.cilium(lab.h1).helperSocket.start(undefined, released);
    await lab.reload(lab.h1, true);
    await lab.untilState(lab.h1, 'attached');
    await lab.cluster.lab.segment().disconnect(lab.h3);
    await lab.untilAnswering(lab.vips, 'h1 h2');
  });
  after(() => lab?.close());

  test("connections in the maps of the last release's helper survive an upgrade", async () => {
    const groups = await lab.connect();
    await lab.nodes.cilium(lab.h1).helperSocket.start();
    await lab.manager(lab.h1).restart();
    await lab.untilState(lab.h1, 'attached');
    await lab.untilAnswering(lab.vips, 'h1 h2');
    await closeAll(groups);
  });

  test('a client that finishes no handshake does not end dead node avoidance', async () => {
    const scanner = lab.cluster.lab.host('judge');
    await withRule(scanner, 'input', 'tcp sport 80 drop', async () => {
      for (const vip of lab.vips) {
        for (let round = 0; round < 3; round++)
          assert.equal(await answeringPods(scanner, vip, GIVE_UP_MS), 'timeout');
        assert.equal(await answeringPods(lab.cluster.client, vip), 'h1 h2');
      }
    });
  });

  test('status reports a forward chain that rejects, and avoidance resumes without it', async () => {
    await withRule(lab.h1, 'forward', 'ct status dnat tcp flags == syn reject with tcp reset', async () => {
      await lab.untilAnswering(lab.vips, 'h1 h2 timeout', GIVE_UP_MS);
      await lab.untilStatus(lab.h1, 'the warning', isLimited);
    });
    for (const vip of lab.vips) assert.equal(await answeringPods(lab.cluster.client, vip), 'h1 h2');
    await lab.untilStatus(lab.h1, 'no warning', (status) => !isLimited(status));
  });

  test('connections that the servers have reset do not keep the program attached', async () => {
    const idle = await LongConnections.open(lab.cluster.client, lab.vips, 20, 'idle');
    await lab.setEnabled(false, [lab.h1]);
    await lab.untilState(lab.h1, 'detaching');
    await assertAlive([idle], 'turning it off');
    await lab.nodes.resetConnections();
    await lab.untilPrograms(lab.h1, 0);
    await closeAll([idle], 20 * lab.vips.length);
  });
});
