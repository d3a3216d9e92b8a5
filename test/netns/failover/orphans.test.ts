import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';

/** Drops ARP requests for the VIP before the host's kernel sees them. */
const filterArp = (host: LabHost, ip: string) =>
  host.run(['nft', '-f', '-'], {
    stdin: `table arp silence { chain input { type filter hook input priority 0; arp daddr ip ${ip} drop; }; }`,
  });

/** Safety rules 12 and 13. test/sim/orphans.test.ts has the variations and the time bounds. */
describe('a live owner whose VIP does not answer', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3 });
    await cluster.startAll();
  });
  after(() => cluster?.close());

  test('hands the VIP over, and every host reports it if the VIP stays silent', async () => {
    const { ip, owner } = await cluster.serve({ name: 'web' });
    for (const host of cluster.hosts) await filterArp(host, ip);
    await cluster.lbd(owner).waitForLog('gossip.no-answer', { name: owner.name });
    const next = await cluster.ownerOf(ip, { but: [owner] });
    const detail = new RegExp(`${next.name} owns .*move .*not help`);
    for (const host of cluster.hosts)
      await waitForProblem(cluster.lbd(host), 'address-silent', { address: ip, detail });
    const { services } = await cluster.lbd(owner).status();
    assert.notEqual(services[0]?.state, 'announced');

    await next.run(['nft', 'delete table arp silence']);
    for (const host of cluster.hosts)
      await cluster.lbd(host).waitForStatus((status) => status.services[0]?.state === 'announced', {
        describe: 'the VIP to answer',
      });
    assert.deepEqual(await cluster.holders(ip), [next]);
  });
});
