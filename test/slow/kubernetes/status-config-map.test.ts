import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { HEARTBEAT_MS } from '../../../src/daemon/run/cluster-status/publisher.ts';
import { LBD_RULES } from '../../support/apiserver/types.ts';
import { Cluster } from '../../support/cluster.ts';
import { hostIn, published, STATUS_PATH } from '../../support/cluster-status.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

const ALONE = `[[pool]]\nname = "default"\naddresses = ${JSON.stringify(POOL)}\n`;
/** The lab's host `api` has no BGP speaker. */
const bgpToml = (peer: LabHost) => `[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "${peer.ip}"\nasn = 64513\n`;

function isAllocator(cluster: Cluster, host: LabHost): Promise<unknown> {
  return cluster
    .lbd(host)
    .waitForStatus(({ kubernetes }) => kubernetes.allocator.self, { describe: `${host.name} to allocate` });
}

describe('the status ConfigMap', { skip: SKIP, concurrency: true }, () => {
  test('a lone host with older roles gets one hint, publishes once they are applied, and repairs the ConfigMap', async (context) => {
    const cluster = await Cluster.start({ hosts: 1 });
    context.after(() => cluster.close());
    const { lab } = cluster;
    for (const name of ['h1', 'other']) await lab.api.expect('POST', '/api/v1/nodes', { metadata: { name } });
    const rules = LBD_RULES.filter(({ resourceNames }) => !resourceNames?.includes('lbd-status'));
    await lab.apiServer.createUser('older', { rules });
    const kubeconfig = await lab.apiServer.kubeconfig('older');
    const lbd = await cluster.startLbd(lab.host('h1'), { toml: ALONE, kubeconfig });
    const { ip } = await cluster.serve({ name: 'web' });
    await lbd.waitForLog('kube.status-map.forbidden');
    const denials = async () =>
      (await lab.apiServer.stats()).recent.filter(({ name }) => name === 'lbd-status').length;
    await waitFor(async () => (await denials()) >= 5, { describe: 'further attempts', everyMs: 500 });
    assert.deepEqual((await lbd.status()).problems, []);
    const logged = lbd.logs.filter((line) => JSON.stringify(line).includes('lbd-status'));
    assert.deepEqual(
      logged.map(({ level }) => level),
      ['info'],
    );

    await lab.apiServer.createUser('older', { rules: LBD_RULES });
    const { hosts, nodesWithoutLbd, vips, updatedAt } = await published(lab, () => {});
    assert.deepEqual(
      hosts.map(({ name, state, health }) => `${name} ${state} ${health}`),
      ['h1 alive ok', 'other unknown unknown'],
    );
    assert.deepEqual([nodesWithoutLbd, vips.map((vip) => [vip.ip, vip.owner])], [[], [[ip, 'h1']]]);

    await lab.apiServer.resetStats();
    await lab.api.expect('DELETE', STATUS_PATH);
    const repaired = await published(lab, () => {}, HEARTBEAT_MS + TIMEOUT_MS);
    assert.ok(
      Date.parse(repaired.updatedAt) - Date.parse(updatedAt) >= HEARTBEAT_MS - 1_000,
      'no write before the heartbeat',
    );
  });

  test('writes that hang change nothing else', async (context) => {
    const cluster = await Cluster.start({ hosts: 1 });
    context.after(() => cluster.close());
    const { lab } = cluster;
    await lab.apiServer.fault('hang', { users: ['lbd'], resources: ['configmaps'], verbs: ['patch'] });
    const lbd = await cluster.startLbd(lab.host('h1'), { toml: ALONE });
    await cluster.serve({ name: 'first' });
    // lbd logs the third failure, and gives each write the 35 s that admission webhooks may need.
    await lbd.waitForLog('kube.status-map.failed', {}, 3 * 35_000 + TIMEOUT_MS);
    await cluster.serve({ name: 'second' });
    assert.deepEqual((await lbd.status()).problems, []);
    assert.deepEqual(
      lbd.logs.flatMap(({ event }) => (event?.startsWith('kube.') ? event : [])),
      ['kube.allocator.acquired', 'kube.status-map.failed'],
    );
    await lab.apiServer.fault('clear');
    await published(lab, ({ vips }) => assert.equal(vips.length, 2));
  });

  test('a routed VIP lists its hosts, and drops one that is drained', async (context) => {
    const cluster = await Cluster.start({ hosts: 2 });
    context.after(() => cluster.close());
    const { lab } = cluster;
    const routed =
      '[[pool]]\nname = "far"\naddresses = ["203.0.113.0/24"]\n[virtual]\nexternal_routing = true\n';
    for (const host of cluster.hosts)
      await cluster.startLbd(host, { toml: `${cluster.toml(host)}${routed}` });
    await lab.api.createService({ name: 'far', annotations: { 'lbd.io/pool': 'far' } });
    const listsHosts = (...names: readonly string[]) =>
      published(lab, ({ vips }) =>
        assert.deepEqual(
          vips.map((vip) => vip.hosts),
          [names],
        ),
      );
    await listsHosts('h1', 'h2');
    await cluster.lbd(lab.host('h2')).lbctl(['drain']);
    await listsHosts('h1');
  });

  test('a released host reports to an allocator of this version', { skip: NO_RELEASED }, async (context) => {
    const binary = releasedBinary();
    const cluster = await Cluster.start({ hosts: 2 });
    context.after(() => cluster.close());
    const { lab } = cluster;
    const [first, second] = cluster.hosts;
    assert.ok(first && second);
    await cluster.startLbd(first);
    await isAllocator(cluster, first);
    await cluster.startLbd(second, { binary, toml: `${bgpToml(lab.host('api'))}${cluster.toml(second)}` });
    const { hosts } = await published(lab, ({ bgpSessions }) =>
      assert.deepEqual(
        bgpSessions.map(({ host, address, state }) => [host, address, state]),
        [[second.name, lab.host('api').ip, 'down']],
      ),
    );
    assert.equal(new Set(hosts.map(({ configDigest }) => configDigest)).size, 1);
  });

  test('the next allocator continues, with the report of a host that cannot reach the API server', async (context) => {
    const cluster = await Cluster.start({ hosts: 3 });
    context.after(() => cluster.close());
    const { lab } = cluster;
    const [first, second, blind] = cluster.hosts;
    assert.ok(first && second && blind);
    await blind.ipBatch([`route add unreachable ${lab.host('api').ip}/32`]);
    await cluster.startLbd(first);
    await isAllocator(cluster, first);
    await Promise.all([cluster.startLbd(second), cluster.startLbd(blind)]);
    await published(lab, ({ allocator }) => assert.equal(allocator, first.name));
    await cluster.lbd(first).stop('SIGKILL');
    await published(lab, (status) => {
      assert.deepEqual([status.allocator, hostIn(status, first)?.state], [second.name, 'dead']);
      assert.ok(hostIn(status, blind)?.problems.some(({ code }) => code === 'api-unreachable'));
    });
  });
});
