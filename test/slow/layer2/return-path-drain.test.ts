import assert from 'node:assert/strict';
import { before, test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { setEndpoints } from '../../support/endpoints.ts';
import { answers, firewallLab, POD_VIPS, REPLY_VIA_GATEWAY, routesVia } from '../../support/firewall-lab.ts';
import { listed } from '../../support/nft-listing.ts';
import { untilRing } from '../../support/ring-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { waitFor } from '../../support/wait.ts';

const POOL = `[[pool]]\nname = "outside"\naddresses = ["203.0.113.1-203.0.113.9", "2001:db8:5::1-2001:db8:5::9"]\n`;
const LAYER2 = `${POOL}layer2 = true\n${REPLY_VIA_GATEWAY}`;
const ON_LINK = ['route replace 203.0.113.0/24 dev eth0', 'route replace 2001:db8:5::/64 dev eth0'];

before(() => ServiceManager.build());

for (const [name, toml] of [
  ['layer 2 VIPs with reply_via_gateway', LAYER2],
  ['layer 2 VIPs with both keys', `${LAYER2}source_routing = true\n`],
  ['routed VIPs', POOL],
  ['routed VIPs with reply_via_gateway', `${POOL}${REPLY_VIA_GATEWAY}`],
])
  test(`behind a stateful firewall, connections to ${name} survive a drain and a restart`, {
    skip: SKIP,
  }, async () => {
    const isRouted = !toml?.startsWith(LAYER2);
    await using lab = await firewallLab();
    const { cluster, h1, h2, client, firewall } = lab;
    if (!isRouted) await firewall.ipBatch(ON_LINK);
    await cluster.createNodes();
    const [systemd] = await Promise.all([
      ServiceManager.start(cluster.lab, h1, `${cluster.toml(h1)}${toml}`),
      cluster.startLbd(h2, { toml: `${cluster.toml(h2)}${toml}` }),
    ]);
    await cluster
      .lbd(h2)
      .waitForStatus(({ election }) => election?.members.length === 2, { describe: 'both hosts to join' });
    await cluster.drain(h2);
    for (const [index, ip] of POD_VIPS.entries())
      await cluster.lab.api.createService({
        name: `web${index}`,
        annotations: { 'lbd.io/addresses': ip },
        spec: { ipFamilies: [ip.includes(':') ? 'IPv6' : 'IPv4'] },
      });
    if (!isRouted) for (const ip of POD_VIPS) await cluster.ownerOf(ip, { but: [h2] });
    for (const [index, family] of (['IPv4', 'IPv6'] as const).entries())
      await setEndpoints(cluster.lab.api, `web${index}`, [h1, h2], family);
    await cluster.undrain(h2);
    await answers(client, POD_VIPS, ['h1', 'h2']);
    const connections = await LongConnections.open(client, POD_VIPS, 5);

    if (isRouted) {
      await untilRing([h1, h2]);
      await firewall.ipBatch(routesVia(h2));
    } else {
      const rules = async () =>
        (await listed(h2, 'map ip lbd last-host')) + (await listed(h2, 'map ip6 lbd last-host'));
      for (const ip of POD_VIPS)
        await waitFor(async () => (await rules()).includes(ip), { describe: `the rule for ${ip} on h2` });
    }
    await cluster.drain(h1);
    await lab.serve('Local');
    await answers(client, POD_VIPS, ['h2']);
    // The firewall drops requests only after it has missed a reply.
    for (let round = 0; round < 3; round++) assert.equal((await connections.roundTrip()).alive, 10);
    await systemd.restartUntilRules('ip lbd-replies');
    await connections.roundTrip();
    await connections.closeAndAssert();
  });
