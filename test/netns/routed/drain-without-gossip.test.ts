import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PATIENT_HOLD, Witness } from '../../support/bgp/bgp-witness.ts';
import { Cluster } from '../../support/cluster.ts';
import { SKIP } from '../../support/scenario.ts';

const VIP = '203.0.113.1';

test('without gossip, routers prefer another host to a drained one, which keeps the last route', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 2, others: ['router'] });
  context.after(() => cluster.close());
  const { lab, hosts } = cluster;
  const [h1, h2] = [lab.host('h1'), lab.host('h2')];
  const { routes, host: router } = await Witness.start('bird', lab.host('router'));
  await cluster.createNodes();
  await cluster.setEndpoints('web', hosts);
  const peer = `[[bgp.peer]]\naddress = "${router.ip}"\nasn = 64513\n${PATIENT_HOLD}`;
  const toml = `[[pool]]\naddresses = ["${VIP}/32"]\n[bgp]\nasn = 64512\n${peer}\n`;
  await Promise.all(hosts.map((host) => cluster.startLbd(host, { toml })));
  await lab.api.createService({ name: 'web' });
  await routes.until(VIP, hosts);

  const { stdout } = await cluster.lbd(h1).lbctl(['drain', '--wait', '--json']);
  assert.equal(JSON.parse(stdout).demotedRouted, 1);
  await routes.until(VIP, [h2]);
  await cluster.lbd(h2).process.stop('SIGINT');
  await routes.until(VIP, [h1]);
});
