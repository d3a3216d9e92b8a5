import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { SKIP } from '../../support/scenario.ts';

test('hosts without seeds find each other, and only a host that expects to join warns about another label', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({
    hosts: 4,
    gossip: ({ name }) => `insecure = true\n${name === 'h3' ? 'label = "other"' : ''}`,
  });
  context.after(() => cluster.close());
  const [members, other] = [cluster.hosts.slice(0, 2), cluster.lab.host('h3')];
  // The fourth Node runs no lbd.
  await cluster.createNodes();
  for (const host of members) await cluster.startLbd(host);
  await cluster.joined(members);
  await cluster.serve({ name: 'web' });

  // It shares the Lease, so the allocator's label should be its own.
  await (await cluster.startLbd(other)).waitForStatus(
    ({ problems }) => problems.some(({ code }) => code === 'sender-refused'),
    { describe: "a warning about the allocator's label" },
  );
  for (const host of members) {
    const { problems } = await cluster
      .lbd(host)
      .waitForStatus(({ election }) => election?.traffic.refused['label'], { describe: 'a contact from h3' });
    assert.deepEqual(
      problems.filter(({ code }) => code?.endsWith('-refused')),
      [],
    );
  }
});
