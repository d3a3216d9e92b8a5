import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { EbpfLab } from '../../support/ebpf-lab.ts';
import { findProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import type { CiliumNode } from '../../support/stand-ins/cilium/cilium-node.ts';

/** Asks the helper for the program on eth0 as the daemon would, prints the report, and stays connected. */
const OTHER_CLIENT = `
  import { readFileSync } from 'node:fs';
  import { HelperClient } from '${import.meta.resolve('../../../src/features/ebpf/io/helper-client.ts')}';
  const nics = [Number(readFileSync('/sys/class/net/eth0/ifindex', 'utf8'))];
  console.log(JSON.stringify(await new HelperClient({ keep() {} }).request({ nics })));
  process.stdin.resume();`;

const OBSTACLES: readonly (readonly [string, RegExp, (node: CiliumNode) => Promise<void>])[] = [
  ['a helper without CAP_BPF', /CAP_BPF/, (node) => node.helperSocket.start(['net_admin'])],
  ['a missing socket', /lbd-ebpf\.socket/, (node) => node.helperSocket.stop()],
  ['XDP acceleration', /XDP/, (node) => node.restartAgent({ usesXdp: true })],
];

describe('the eBPF program is not loaded', { skip: SKIP }, () => {
  let lab: EbpfLab;

  before(async () => {
    lab = await EbpfLab.start({ enabled: false });
    await lab.serve('web', 'Cluster');
  });
  after(() => lab?.close());

  test("with enabled = false, whoever asks on the helper's socket", async () => {
    const client = await lab.h1.spawn([process.execPath, '--input-type=module', '-e', OTHER_CLIENT]);
    assert.match(JSON.parse(await client.waitForLine(/^\{/)).error, /\[ebpf\]/);
    assert.equal(await lab.nodes.cilium(lab.h1).otherPrograms(), 0);
    await client.stop('SIGKILL');
  });

  for (const [index, [name, detail, obstruct]] of OBSTACLES.entries())
    test(`with ${name}: status says why and warns only with enabled = true, Cilium serves the VIPs, and a repair needs no restart`, async () => {
      const host = lab.cluster.hosts[index] ?? assert.fail();
      const node = lab.nodes.cilium(host);
      await obstruct(node);
      await lab.reload(host, undefined);
      const byDefault = await lab.untilState(host, 'off');
      assert.match(byDefault.ebpf?.reason ?? '', detail);
      assert.equal(findProblem(byDefault, 'ebpf-unavailable'), undefined);
      await lab.reload(host, true);
      const status = await lab.untilState(host, 'unavailable');
      assert.ok(findProblem(status, 'ebpf-unavailable', { detail }), JSON.stringify(status.problems));
      assert.match((await lab.lbctl(host, ['status'], { mayFail: true })).stdout, detail);
      assert.equal(await node.otherPrograms(), 0);
      await lab.moveTo(host);
      await lab.untilAnswering(lab.vips, 'h1 h2 h3');
      await node.helperSocket.start();
      await node.restartAgent({ usesXdp: false });
      await lab.untilState(host, 'attached');
    });
});
