import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { MAX_SERVICE_PORTS } from '../../../src/features/spread/messages.ts';
import type { LbdOptions } from '../../support/lab/lab-lbd.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';
import { explain, SpreadLab } from '../../support/spread-lab.ts';

/** Safety rule 14: the ports of one Service do not turn spread off for the other VIPs of its owner. */

function portRange(protocol: string, first: number, length: number) {
  return Array.from({ length }, (_, index) => ({ name: `p${index}`, protocol, port: first + index }));
}

/** One host owns both VIPs, and the lower one has these ports. Resolves when the two hosts that join later have a share of the other. */
async function spreadBeside(
  t: TestContext,
  ports: readonly object[],
  versions: { readonly owner?: Partial<LbdOptions>; readonly others?: Partial<LbdOptions> } = {},
) {
  const lab = await SpreadLab.start();
  t.after(() => lab.close());
  const { cluster } = lab;
  const [owner = assert.fail(), ...others] = cluster.hosts;
  await cluster.createNodes();
  await cluster.startLbd(owner, versions.owner);
  const lowest = await cluster.serve({
    name: 'lowest',
    spec: { ports, allocateLoadBalancerNodePorts: false },
  });
  const web = await cluster.serve({ name: 'web' });
  await lab.nodes.serve({ [web.ip]: 'Local' });
  await Promise.all(others.map((host) => cluster.startLbd(host, versions.others)));
  await cluster.joined();
  await lab.untilSharedBy(web.ip, 3);
  assert.deepEqual([await cluster.ownerOf(lowest.ip), await cluster.ownerOf(web.ip)], [owner, owner]);
  await (await lab.connect(web.ip)).closeAndAssert();
  return explain(owner, lowest.ip);
}

describe('active-active beside the Service of another tenant', { skip: SKIP || NO_RELEASED }, () => {
  test('hosts pass their connectivity tests at another VIP when the lowest uses all test ports', async (t) => {
    await spreadBeside(t, portRange('TCP', 61_000, 24));
  });

  test('released hosts pass their connectivity tests at a VIP with too many ports, and explain names the limit', async (t) => {
    const ports = portRange('UDP', 61_000, MAX_SERVICE_PORTS + 1);
    const { sharing } = await spreadBeside(t, ports, {
      others: { binary: releasedBinary() },
    });
    assert.match(sharing?.obstacle ?? '', /has more than 4096 ports/);
  });

  test('hosts pass their connectivity tests with a released owner whose lowest VIP has too many ports', async (t) => {
    await spreadBeside(t, portRange('UDP', 1, MAX_SERVICE_PORTS + 1), {
      owner: { binary: releasedBinary() },
    });
  });
});
