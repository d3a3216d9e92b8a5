import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { allocatorIn, hostIn, published } from '../../support/cluster-status.ts';
import { SKIP } from '../../support/scenario.ts';

describe('the status ConfigMap of three hosts', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3 });
    for (const name of ['h1', 'h2', 'h3', 'bare'])
      await cluster.lab.api.expect('POST', '/api/v1/nodes', { metadata: { name } });
    await cluster.startAll();
  });
  after(() => cluster?.close());

  test("has each host, the pool's usage, and a VIP's owner and standby", async () => {
    const { ip, owner } = await cluster.serve({ name: 'web' });
    const status = await published(cluster.lab, ({ hosts, vips }) => {
      const reporting = hosts.filter(({ health }) => health !== 'unknown');
      assert.deepEqual(
        reporting.map(({ name, node, state }) => `${name} ${node} ${state}`),
        ['h1 h1 alive', 'h2 h2 alive', 'h3 h3 alive'],
      );
      assert.deepEqual(
        vips.map((vip) => [vip.ip, vip.services, vip.mode, vip.state, vip.owner]),
        [[ip, ['default/web'], 'layer2', 'announced', owner.name]],
      );
      assert.ok(cluster.others(owner).some(({ name }) => name === vips[0]?.standby));
    });
    assert.equal(status.pools[0]?.families[0]?.used, 1);
    assert.match(status.text, new RegExp(`^${ip} +default/web +announced +${owner.name} +h\\d`, 'm'));
  });

  test("has another host's rejected configuration, without its values, until it is corrected", async () => {
    const [host] = cluster.others(allocatorIn(cluster, await published(cluster.lab, () => {})));
    assert.ok(host);
    const lbd = cluster.lbd(host);
    await lbd.reload(`[log]\nlevel = "hunter2"\n${cluster.toml(host)}`);
    const status = await published(cluster.lab, ({ rejectedConfigs }) =>
      assert.equal(rejectedConfigs.length, 1),
    );
    assert.deepEqual(status.rejectedConfigs[0]?.hosts, [host.name]);
    assert.match(status.rejectedConfigs[0]?.errors[0] ?? '', /lbd\.toml:\d+: log\.level: expected/);
    assert.equal(hostIn(status, host)?.health, 'error');
    assert.doesNotMatch(JSON.stringify(status), /hunter2/);
    await lbd.reload(cluster.toml(host));
    await published(cluster.lab, ({ rejectedConfigs }) => assert.deepEqual(rejectedConfigs, []));
  });

  test('shows a dead host, and a Node without lbd', async () => {
    const [host] = cluster.others(allocatorIn(cluster, await published(cluster.lab, () => {})));
    assert.ok(host);
    await cluster.lbd(host).stop('SIGKILL');
    const status = await published(cluster.lab, (each) => {
      assert.equal(hostIn(each, host)?.state, 'dead');
      assert.deepEqual(each.nodesWithoutLbd, ['bare']);
    });
    assert.deepEqual(
      hostIn(status, host)?.problems.map(({ code }) => code),
      ['member-dead'],
    );
    assert.match(status.text, new RegExp(`^${host.name} +dead +unknown `, 'm'));
  });
});
