import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import { moveByDrain, untilOthersPrepared } from '../../support/former-owners.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

const [LIVE, RESET] = [3, 5];
/** What a new owner does while the previous one is unreachable. */
const REJECT = `table inet resets {
  chain prerouting { type filter hook prerouting priority -300; tcp dport 80 reject with tcp reset; }
}`;

for (const family of ['IPv4', 'IPv6'])
  test(`a drain waits for idle ${family} connections, but not for those that the new owner has reset`, {
    skip: SKIP,
  }, async (context) => {
    const cluster = await Cluster.start({ hosts: 2, pool: [...POOL, 'fd77::200-fd77::220'] });
    context.after(() => cluster.close());
    const nodes = await Nodes.start(cluster.hosts);
    await cluster.startAll();
    const { ip, owner } = await cluster.serve({ name: 'web', spec: { ipFamilies: [family] } });
    await nodes.serve({ [ip]: 'Cluster' });
    await untilOthersPrepared(cluster, ip, owner);
    const live = await LongConnections.open(cluster.client, ip, LIVE, 'idle');
    const doomed = await LongConnections.open(cluster.client, ip, RESET, 'idle');
    const next = await moveByDrain(cluster, ip, owner);
    await next.run(['nft', '-f', '-'], { stdin: REJECT });
    await doomed.closeAndAssert({ ended: RESET });
    await next.run(['nft', 'delete table inet resets']);

    const count = async (...args: readonly string[]) => {
      const { stdout } = await cluster
        .lbd(owner)
        .lbctl(['drain', '--json', `--wait=${TIMEOUT_MS / 1_000}s`, ...args]);
      return JSON.parse(stdout).connections;
    };
    await waitFor(async () => (await count()) <= LIVE, {
      describe: 'the reset connections to leave the count',
    });
    assert.equal(await count(), LIVE);
    await live.closeAndAssert();
    assert.equal(await count('--connections'), 0);
  });
