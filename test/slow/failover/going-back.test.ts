import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Cluster, macOf } from '../../support/cluster.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { sleep } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

const SPEAKER = fileURLToPath(new URL('../../support/stand-ins/arp-proxy.ts', import.meta.url));
const VIP = '10.77.0.205';
const VIPS = ['fd77::205', VIP];
const SHARERS = [80, 443].map((port) => ({ name: `web-${port}`, port }));
/** Several times as long as a standby waits for a host that stopped without a drain. */
const WATCH_MS = 8_000;

describe('the previous load balancer is still installed', { skip: SKIP }, () => {
  let cluster: Cluster;

  async function writeStatuses(ingress: unknown): Promise<void> {
    for (const { name } of SHARERS) {
      const path = `/api/v1/namespaces/default/services/${name}/status?fieldManager=controller`;
      await cluster.lab.api.expect(
        'PATCH',
        path,
        { status: { loadBalancer: { ingress } } },
        'application/merge-patch+json',
      );
    }
  }

  async function untilServable(vips: readonly string[]): Promise<void> {
    for (const { name } of SHARERS)
      await waitForEqual(
        async () => (await cluster.lab.api.getService(name)).status?.loadBalancer?.ingress,
        vips.map((ip) => ({ ip, ipMode: 'VIP' })),
        `the VIPs in the status of ${name}`,
      );
  }

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      pool: ['10.77.0.200-10.77.0.220', 'fd77::200-fd77::220'],
      toml: '[kubernetes]\ncompat = ["metallb"]',
      gossip: 'drain_on_stop = true',
    });
    await cluster.createNodes();
    for (const { name, port } of SHARERS)
      await cluster.lab.api.createService({
        name,
        annotations: { 'metallb.io/allow-shared-ip': 'web' },
        spec: { ipFamilyPolicy: 'RequireDualStack', ports: [{ port }] },
      });
    await writeStatuses(VIPS.map((ip) => ({ ip, ipMode: 'Proxy' })));
    await cluster.startAll();
  });
  after(() => cluster?.close());

  test('adopted VIPs get the mode that kube-proxy serves, and keep their order', () => untilServable(VIPS));

  test('Services keep their shared VIPs when its controller clears all statuses', async () => {
    const owner = await cluster.ownerOf(VIP);
    await writeStatuses(null);
    // A restored status has the order of spec.ipFamilies.
    await untilServable(VIPS.toReversed());
    assert.deepEqual(
      cluster.lbd(owner).logs.filter(({ event, ip }) => event === 'address.dropped' && ip === VIP),
      [],
    );
  });

  test('after a reload of drain_on_stop = false, the hosts stop and leave a VIP to the speaker on its owner', async () => {
    const owner = await cluster.ownerOf(VIP);
    const others = cluster.others(owner);
    await (await owner.spawn([process.execPath, SPEAKER, VIP, macOf(owner)])).waitForLine(/answering/);
    for (const host of cluster.hosts) {
      await host.writeFile('/etc/lbd.d/no-drain.toml', '[gossip]\ndrain_on_stop = false\n', 0o644);
      assert.doesNotMatch((await cluster.lbd(host).lbctl(['reload'])).stdout, /restart/);
    }
    const acquisitions = () =>
      others.flatMap((host) =>
        cluster.lbd(host).logs.filter(({ event, ip }) => event === 'address.held' && ip === VIP),
      );
    const earlier = acquisitions();
    for (const host of [owner, ...others]) {
      await cluster.lbd(host).stop();
      await host.run([...lbdCommand('lbd', BINARY), 'cleanup']);
      if (host !== others.at(-1)) await sleep(WATCH_MS);
      assert.deepEqual(acquisitions(), earlier);
      assert.deepEqual(await cluster.holders(VIP), []);
    }
  });
});
