import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { describe, test } from 'node:test';
import { eventually } from '../../support/cluster-waits.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { SKIP } from '../../support/scenario.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { keepalived, kubeVip, migrate, startHosts, VIP } from '../../support/vip-migration.ts';

const LACKS_KEEPALIVED =
  spawnSync('keepalived', ['--version']).error === undefined ? false : 'needs keepalived';
const KUBE_VIP = ['kube-vip, which left it on a NIC', kubeVip, false] as const;
const KEEPALIVED = ['keepalived', keepalived, LACKS_KEEPALIVED] as const;

/** `make bench ONLY=control-plane` measures how long clients get no answer. */
describe('migrating a control plane VIP to lbd', { skip: SKIP }, () => {
  for (const [name, create, skip] of IS_TEST_ALL ? [KUBE_VIP, KEEPALIVED] : [KUBE_VIP])
    for (const isSameHost of [true, false])
      test(`from ${name}, on ${isSameHost ? 'the same' : 'another'} host`, { skip }, async (context) => {
        const cluster = await startHosts(PATIENT_TIMERS);
        context.after(() => cluster.close());
        const former = create();
        await former.start(cluster.hosts);
        await cluster.ownerOf(VIP);
        const answer = async () =>
          (await cluster.client.run(['curl', '-sfk', `https://${VIP}:6443/`])).stdout;
        // The client now has the MAC of the former owner in its cache.
        await answer();
        await migrate(cluster, former, isSameHost);
        const { name: owner } = await cluster.ownerOf(VIP);
        await eventually(`${owner} to answer`, async () => assert.equal(await answer(), owner));
      });
});
