import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { followOwner } from '../../support/clients/follow-owner.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import { untilOthersPrepared } from '../../support/former-owners.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';

const COUNT = 15;
/** The VIP moves when its lifetime is over. */
const TOML = '[local]\nlifetime = "8s"\n';

describe('connections to a VIP whose owner has lost its lbd', { skip: SKIP }, () => {
  let cluster: Cluster;
  let nodes: Nodes;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, toml: TOML });
    nodes = await Nodes.start(cluster.hosts);
    await cluster.startAll();
  });
  after(() => cluster?.close());

  async function serve(name: string) {
    const { ip, owner } = await cluster.serve({ name });
    await nodes.serve({ [ip]: 'Local' });
    await untilOthersPrepared(cluster, ip, owner);
    return { ip, owner, connections: await LongConnections.open(cluster.client, ip, COUNT) };
  }

  test('they survive when lbd on their host hangs', async () => {
    const { ip, owner, connections } = await serve('hangs');
    cluster.lbd(owner).kill('SIGSTOP');
    await followOwner(cluster, ip, owner);
    await connections.roundTrip();
    cluster.lbd(owner).kill('SIGCONT');
    await cluster.joined();
    await cluster.settled();
    await connections.closeAndAssert();
  });

  test('they survive when only lbd on their host was killed, and are reset when that host dies later', async () => {
    const { ip, owner, connections } = await serve('killed');
    await cluster.lbd(owner).stop('SIGKILL');
    assert.doesNotMatch((await owner.run(['nft', 'list', 'tables'])).stdout, /^table ip lbd $/m);
    await followOwner(cluster, ip, owner);
    assert.equal((await connections.roundTrip()).alive, COUNT);
    await cluster.lab.segment().disconnect(owner);
    assert.partialDeepStrictEqual(await connections.close(), { ended: COUNT, endedBy: ['ECONNRESET'] });
  });
});
