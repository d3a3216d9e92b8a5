import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { sentenceOf } from '../../../src/lib/log/log-sentence.ts';
import { Cluster } from '../../support/cluster.ts';
import { eventually, onlyOn } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';

describe('the reason for a move', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    const toml = '[metrics]\nlisten = "127.0.0.1:7472"';
    cluster = await Cluster.start({ hosts: 3, toml, gossip: 'drain_on_stop = true' });
    await cluster.createNodes();
    // A host ignores the others' moves during its startup hold-down. h1 starts last, so all are over when it takes a VIP.
    for (const host of cluster.hosts.toReversed()) await cluster.startLbd(host);
    await cluster.joined();
  });
  after(() => cluster?.close());

  async function shows(host: LabHost, ...args: readonly string[]): Promise<string> {
    return (await cluster.lbd(host).lbctl(args)).stdout;
  }

  test('is in the log, explain and the metrics of every host, and in the Event', async () => {
    const [old, next] = [cluster.lab.host('h1'), cluster.lab.host('h2')];
    await cluster.setEndpoints('web', [old]);
    const { ip } = await cluster.serve({ name: 'web', spec: { externalTrafficPolicy: 'Local' } });
    await cluster.settled();
    await cluster.setEndpoints('web', [next]);
    await onlyOn(cluster, ip, next);
    const reason = 'h1 had no ready endpoint';
    for (const host of cluster.hosts) {
      await eventually(`the move among the events of ${host.name}`, async () => {
        assert.match(await shows(host, 'events', 'web'), new RegExp(`moved from h1 to h2: ${reason}`));
      });
      const explained = await shows(host, 'explain', 'web');
      assert.match(explained, new RegExp(`^  last move +from h1 +\\w+ ago: ${reason}`, 'm'));
      assert.match(explained, /^ {2}allocation +the Service already has /m);
      const { stdout } = await host.run(['curl', '-sf', 'http://127.0.0.1:7472/metrics']);
      assert.match(stdout, /^lbd_address_moves_total\{why="no-endpoint"\} 1$/m);
    }
    await eventually('the Event', async () => {
      assert.match((await cluster.lab.api.eventsOf('web')).join('\n'), new RegExp(`of h2, .* h1: ${reason}`));
    });
  });

  test('is a stop for a host that stopped, which members does not show as drained', async () => {
    const { ip, owner } = await cluster.serve({ name: 'stop' });
    await cluster.settled();
    await cluster.lbd(owner).stop();
    const next = await cluster.ownerOf(ip, { but: [owner] });
    await eventually('the stop', async () => {
      assert.match(await shows(next, 'explain', 'stop'), new RegExp(`ago: ${owner.name} stopped lbd$`, 'm'));
      const row = new RegExp(`^${owner.name} +left .* - +\\d+ +its lbd was stopped$`, 'm');
      assert.match(await shows(next, 'members'), row);
    });

    const stopped = await cluster.lbd(owner).waitForLog('daemon.stopped');
    assert.equal(sentenceOf('daemon.stopped', stopped), 'lbd stopped and left 0 VIPs on this host');
    for (const host of cluster.hosts)
      assert.deepEqual(
        cluster.lbd(host).logs.filter(({ event }) => event === 'address.rival-heard'),
        [],
        'a planned hand-over is not logged as a duplicate owner',
      );
  });
});
