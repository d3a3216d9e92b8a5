/** Labs have the kernel of the machine that runs the tests. Debian's kernels have older verifiers, and that of Debian 12 has no tcx. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StatusDocument } from '../../src/daemon/types.ts';
import { agentResponses } from '../support/stand-ins/cilium-agent.ts';
import { imageObstacle } from './support/image.ts';
import { MachineLab } from './support/machine-lab.ts';
import { buildRepository } from './support/package.ts';
import { SKIP } from './support/requirements.ts';
import { configure, holds, serve, VIP } from './support/story.ts';

const TOML = `[gossip]
insecure = true
[[pool]]
name = "default"
addresses = ["${VIP}"]
`;

for (const [suite, expected] of [
  ['bookworm', /^off: it needs Linux 6\.6 or later, and this host runs 6\.1\./],
  ['trixie', /^attached/],
] as const)
  test(`status says whether the eBPF program runs on ${suite}`, {
    skip: SKIP || (await imageObstacle(suite)),
  }, async (t) => {
    const lab = await MachineLab.start({ suite, installed: await buildRepository('0.1.0') });
    t.after(() => lab.close());
    const machine = lab.machine('m1');
    const nic = await machine.output(`ip -o address show to ${machine.ip} | cut -d' ' -f2`);
    await machine.run('mkdir -p /run/cilium/v1; ip link add cilium_host type bridge');
    const responses = agentResponses({ devices: [nic] });
    for (const path of ['/v1/healthz', '/v1/config'] as const)
      await machine.writeFile(`/run/cilium${path}`, JSON.stringify(responses[path]));
    await machine.run(
      'systemd-run --quiet systemd-socket-activate --accept --inetd -l /run/cilium/cilium.sock busybox httpd -i -h /run/cilium',
    );
    await configure(lab, machine, TOML);
    await machine.run('systemctl enable --now lbd');
    assert.equal(await serve(lab), VIP);
    await holds(machine, VIP);
    await machine.waitFor('lbctl status --json || true', {
      describe: `the program to be ${expected}`,
      predicate: (json) => {
        const { ebpf } = JSON.parse(json) as StatusDocument;
        return expected.test(`${ebpf?.state}: ${ebpf?.reason}`);
      },
    });
  });
