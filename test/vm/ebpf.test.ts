/**
 * Labs have the kernel of the machine that runs the tests. Debian's kernels have older verifiers, and that of Debian 12 has no tcx.
 * They also have the dummy driver, which that kernel may lack.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StatusDocument } from '../../src/daemon/types.ts';
import { agentResponses } from '../support/stand-ins/cilium-agent.ts';
import { imageObstacle } from './support/image.ts';
import type { Machine } from './support/machine.ts';
import { MachineLab } from './support/machine-lab.ts';
import { buildRepository } from './support/package.ts';
import { SKIP } from './support/requirements.ts';
import {
  configure,
  holds,
  mainPid,
  ROUTED,
  readyAgain,
  registerNode,
  serve,
  startWebServer,
  VIP,
  watchAddresses,
} from './support/story.ts';

const TOML = `[gossip]
insecure = true
[[pool]]
name = "default"
addresses = ["${VIP}"]
`;

/** Cilium's link, and an agent's answers. */
async function addCilium(machine: Machine): Promise<void> {
  const nic = await machine.output(`ip -o address show to ${machine.ip} | cut -d' ' -f2`);
  await machine.run('mkdir -p /run/cilium/v1; ip link add cilium_host type bridge');
  const responses = agentResponses({ devices: [nic] });
  for (const path of ['/v1/healthz', '/v1/config'] as const)
    await machine.writeFile(`/run/cilium${path}`, JSON.stringify(responses[path]));
  await machine.run(
    'systemd-run --quiet systemd-socket-activate --accept --inetd -l /run/cilium/cilium.sock busybox httpd -i -h /run/cilium',
  );
}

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
    await addCilium(machine);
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

test('beside Cilium, routed VIPs get a bridge, and an older dummy stays until it has no VIP', {
  skip: SKIP,
}, async (t) => {
  const lab = await MachineLab.start({ installed: await buildRepository('0.1.0') });
  t.after(() => lab.close());
  const [machine, { api }] = [lab.machine(), lab.lab];
  const toml = `[[pool]]\nname = "default"\naddresses = ["${ROUTED.prefix}"]\n`;
  const createService = () =>
    api.createService({ name: 'web', annotations: { 'lbd.io/addresses': ROUTED.ip } });
  /** Waits for the VIP, and checks that a client reaches it. */
  const linkType = async () => {
    await holds(machine, ROUTED.ip);
    const { stdout } = await lab.client.run(['curl', '-sf', `http://${ROUTED.ip}/`]);
    assert.equal(stdout, `${machine.name}\n`);
    return JSON.parse(await machine.output('ip -d -j link show kube-lb0'))[0].linkinfo.info_kind;
  };
  const check = () => machine.output('lbctl check --offline', { mayFail: true });
  await configure(lab, machine, toml);
  await registerNode(lab, machine);
  await startWebServer(machine);
  await lab.client.ipBatch([`route add ${ROUTED.prefix} via ${machine.ip}`]);
  await machine.run('systemctl enable --now lbd');
  await createService();
  assert.equal(await linkType(), 'dummy');

  // An upgrade also restarts lbd beside Cilium and a dummy.
  const [removals, pid] = [await watchAddresses(machine), await mainPid(machine)];
  await addCilium(machine);
  await machine.run('systemctl restart lbd');
  await readyAgain(machine, pid);
  await machine.waitFor('lbctl status --verbose || true', {
    describe: 'the note on the dummy',
    predicate: (text) => /a dummy with 1 routed VIP; .* replaces it with a bridge/.test(text),
  });
  assert.match(await check(), /Cilium may serve NodePorts at a routed VIP on kube-lb0/);
  assert.equal(await linkType(), 'dummy');
  assert.deepEqual(await removals(), []);

  await api.deleteService('web');
  await holds(machine, ROUTED.ip, false);
  await createService();
  assert.equal(await linkType(), 'bridge');
  assert.doesNotMatch(await check(), /Cilium may serve NodePorts|modprobe/);

  // As after a boot, when lbd starts before the agent.
  await machine.run('systemctl stop lbd; ip link delete cilium_host; systemctl start lbd');
  assert.equal(await linkType(), 'bridge');

  await machine.writeFile('/etc/lbd.toml', `${toml}[virtual]\nexternal_routing = true\n`);
  await machine.run('systemctl stop lbd; systemctl start lbd');
  assert.equal(await linkType(), 'dummy');
});
