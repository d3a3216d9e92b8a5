import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { assertAlive, closeAll, EbpfLab, PER_VIP } from '../../support/ebpf-lab.ts';
import { findProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';

describe("the eBPF program and Cilium's host firewall", { skip: SKIP }, () => {
  let lab: EbpfLab;

  before(async () => {
    lab = await EbpfLab.start();
    await lab.serve('web', 'Cluster');
    await lab.moveTo(lab.h1);
  });
  after(() => lab?.close());

  const restartAgents = (hasHostFirewall: boolean) =>
    Promise.all(lab.cluster.hosts.map((host) => lab.nodes.cilium(host).restartAgent({ hasHostFirewall })));

  test('when the firewall is turned on, forwarded connections finish, and then the program leaves', async () => {
    const groups = await lab.connect();
    await lab.moveTo(lab.h2);
    await assertAlive(groups, 'the move');
    await restartAgents(true);
    await lab.untilState(lab.h2, 'detaching');
    await closeAll(groups);
    for (const host of lab.cluster.hosts) {
      assert.equal(findProblem(await lab.untilState(host, 'off'), 'ebpf-unavailable'), undefined);
      await lab.untilPrograms(host, 0);
      assert.doesNotMatch((await host.run(['nft', 'list', 'tables'])).stdout, /lbd-ebpf/);
    }
  });

  test('a drain then says why it resets connections', async () => {
    await lab.undrain(lab.h1);
    assert.match((await lab.lbctl(lab.h2, ['status'])).stdout, /eBPF +off: .* host firewall/);
    const groups = await lab.connect();
    const { stderr } = await lab.lbctl(lab.h2, ['drain', '--wait'], { mayFail: true });
    assert.match(stderr, /reset .* bypass Cilium's host firewall/);
    await lab.untilOwner(lab.h1);
    await closeAll(groups, PER_VIP * lab.vips.length);
  });

  test('enabled = true attaches it beside the firewall, and by default it returns when the firewall is off', async () => {
    await lab.reload(lab.h1, true);
    await lab.untilState(lab.h1, 'attached');
    await restartAgents(false);
    for (const host of lab.cluster.hosts) await lab.untilState(host, 'attached');
  });
});
