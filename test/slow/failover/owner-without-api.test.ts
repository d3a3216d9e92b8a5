import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { movedFrom } from '../../support/cluster-waits.ts';
import { SKIP } from '../../support/scenario.ts';

/** lbd takes 30 s to confirm that a Node is not ready. */
test('an owner that loses the API server hands over when the others see that its Node is not ready', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3, gossip: 'exclude_not_ready = true' });
  context.after(() => cluster.close());
  await cluster.createNodes();
  await cluster.setReady(cluster.hosts, true);
  await cluster.startAll();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  await cluster.settled();
  await owner.run(['nft', '-f', '-'], {
    stdin: `table ip cut { chain out { type filter hook output priority 0; ip daddr ${cluster.lab.host('api').ip} meta l4proto tcp reject with tcp reset; }; }`,
  });
  await cluster.setReady([owner], false);
  await movedFrom(cluster, ip, owner);
});
