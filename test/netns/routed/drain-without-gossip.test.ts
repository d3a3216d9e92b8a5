import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KernelRoutes, PATIENT_HOLD } from '../../support/bgp/bgp-witness.ts';
import { Cluster } from '../../support/cluster.ts';
import { RoutingDaemon } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';

const VIP = '203.0.113.1';
/** Each host has its own AS, so the router compares no MEDs. It has no rule for the graceful-shutdown community either. */
const asnOf = (index: number) => 64_600 + index;

test('without gossip, routers prefer another host to a drained one, which keeps the last route', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 2, others: ['router'] });
  context.after(() => cluster.close());
  const { lab, hosts } = cluster;
  const [h1, h2] = [lab.host('h1'), lab.host('h2')];
  const router = lab.host('router');
  const routes = await KernelRoutes.watch(router);
  const sessions = hosts.map(
    ({ name, ip }, index) =>
      `protocol bgp ${name} { local as 64513; neighbor ${ip} as ${asnOf(index)}; passive on; ipv4 { import all; export none; }; }`,
  );
  const kernel = 'protocol device { } protocol kernel { merge paths on; ipv4 { export all; }; }';
  await RoutingDaemon.startBird(router, [`router id ${router.ip};`, kernel, ...sessions].join('\n'));
  await cluster.createNodes();
  await cluster.setEndpoints('web', hosts);
  const peer = `[[bgp.peer]]\naddress = "${router.ip}"\nasn = 64513\n${PATIENT_HOLD}`;
  const tomlOf = (index: number) =>
    `[[pool]]\naddresses = ["${VIP}/32"]\n[bgp]\nasn = ${asnOf(index)}\n${peer}\n`;
  await Promise.all(hosts.map((host, index) => cluster.startLbd(host, { toml: tomlOf(index) })));
  await lab.api.createService({ name: 'web' });
  await routes.until(VIP, hosts);

  const { stdout } = await cluster.lbd(h1).lbctl(['drain', '--wait', '--json']);
  assert.equal(JSON.parse(stdout).demotedRouted, 1);
  await routes.until(VIP, [h2]);
  await cluster.lbd(h2).process.stop('SIGINT');
  await routes.until(VIP, [h1]);
});
