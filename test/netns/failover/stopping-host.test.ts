import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberStatus, MembersDocument } from '../../../src/daemon/types.ts';
import { Cluster } from '../../support/cluster.ts';
import { moveByDrain, untilOthersPrepared } from '../../support/former-owners.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { waitFor } from '../../support/wait.ts';

// A host that has passed a VIP on spends the last 2 s of its stop on naming the owner before it.
for (const drainOnStop of [true, false])
  test(`a stopping host without VIPs accepts none, with drain_on_stop = ${drainOnStop}`, {
    skip: SKIP,
  }, async (t) => {
    const cluster = await Cluster.start({ hosts: 3, gossip: `drain_on_stop = ${drainOnStop}` });
    t.after(() => cluster.close());
    const nodes = await Nodes.start(cluster.hosts);
    await cluster.startAll();
    const { ip, owner: first } = await cluster.serve({ name: 'web' });
    await nodes.serve({ [ip]: 'Local' });
    await untilOthersPrepared(cluster, ip, first);
    const between = await moveByDrain(cluster, ip, first);
    const last = await moveByDrain(cluster, ip, between);
    // Only the stopping host could take the VIP, because the first one stays drained.
    await cluster.undrain(between);
    const owner = cluster.lbd(last);
    const memberOf = async () => {
      const { election }: MembersDocument = JSON.parse((await owner.lbctl(['members', '--json'])).stdout);
      return election?.members.find(({ name }) => name === between.name) ?? assert.fail();
    };
    await waitFor(async () => !(await memberOf()).drained, { describe: 'the undrain' });

    const stopped = cluster.lbd(between).stop('SIGTERM');
    const isEnding = ({ state, facts }: MemberStatus) =>
      state !== 'alive' || 'previousOwnerRules' in (facts ?? {});
    await waitFor(async () => isEnding(await memberOf()), { describe: 'the end of the stop' });
    await owner.lbctl(['drain']);
    assert.equal((await stopped).code, 0);

    const moves = owner.logs.filter(({ event }) => event === 'gossip.moved');
    assert.deepEqual([moves.map(({ to }) => to).at(-1), await cluster.holders(ip)], [last.name, [last]]);
    assert.ok(!moves.some(({ from }) => from === last.name));
    if (drainOnStop) assert.equal((await memberOf()).drained, true, 'it ranked last for failovers');
  });
