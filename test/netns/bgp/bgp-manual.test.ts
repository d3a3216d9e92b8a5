import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { after, afterEach, before, describe, test } from 'node:test';
import { peersOf } from '../../support/bgp/daemon-peers.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { expectLearnt, NO_ROUTING, type RouteProtocol, RoutingDaemon } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { VirtualLab } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

/** The configurations exactly as in docs/bgp.md and docs/routers.md, with the subnet of the lab. */

const PAGES = ['bgp.md', 'routers.md'].map((page) => new URL(`../../../docs/${page}`, import.meta.url));
const GATEWAY = '10.77.0.1';
const POOL = `
[[pool]]
name = "default"
addresses = ["203.0.113.0/24", "fd55::/64"]
aggregate = { v4 = 24, v6 = 64 }
`;

/** A code block of the pages in this language: the first one, or the one after `position` others. */
async function block(language: string, position = 0): Promise<string> {
  const pages = (await Promise.all(PAGES.map((page) => readFile(page, 'utf8')))).join('\n');
  const blocks = [...pages.matchAll(new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\`$`, 'gms'))];
  const text = blocks[position]?.[1];
  assert.ok(text !== undefined, `the manual has no block ${position} of ${language}`);
  return text.replaceAll('10.0.0.', '10.77.0.');
}

/** The hosts' configuration from [bgp] on. The tests have a dual-stack pool of their own. */
async function bgpTables(): Promise<string> {
  const toml = await block('toml');
  return toml.slice(toml.indexOf('[bgp]'));
}

describe('a router with the configuration of the manual', { skip: SKIP || NO_ROUTING }, () => {
  let lab: VirtualLab;
  let hosts: readonly [LabHost, LabHost];
  let router: LabHost;
  let daemon: RoutingDaemon | undefined;

  before(async () => {
    const nics = { eth0: { addresses: [`${GATEWAY}/24`, 'fd77::1/64'] } };
    const others = { router: { nics, gateways: null } };
    lab = await VirtualLab.start({ hosts: { h1: {}, h2: {} }, others });
    hosts = [lab.host('h1'), lab.host('h2')];
    router = lab.host('router');
  });
  afterEach(async () => {
    await lab.reset();
    await daemon?.stop();
    // A killed daemon leaves its routes in the kernel, and the next daemon would treat them as kernel routes.
    await router.run(['sh', '-c', 'ip -4 route flush proto bird; ip -6 route flush proto bird']);
  });
  after(() => lab?.close());

  /** Two hosts, of which only the second keeps the manual's BFD; resolves when the router has their routes in its kernel. */
  async function expectRoutes(protocol: RouteProtocol, ownAsn = 64_512): Promise<void> {
    const toml = (await bgpTables()).replace('asn = 64512', `asn = ${ownAsn}`);
    await lab.startLbd(hosts[0], toml.replace(/^bfd .*\n/m, '') + POOL);
    await lab.startLbd(hosts[1], toml + POOL);
    await lab.setEndpoints('web', [hosts[0]]);
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await lab.setEndpoints('local', [hosts[1]]);
    await lab.serve('local', ['203.0.113.9'], { externalTrafficPolicy: 'Local' });
    const expected = ['203.0.113.0/24 via h1 h2', '203.0.113.9 via h2', 'fd55::/64 via h1 h2'];
    await expectLearnt(router, hosts, expected, protocol);
    await waitFor(async () => (await peersOf(hosts[1]))[0]?.bfd?.state === 'up', {
      describe: 'BFD to be up',
    });
  }

  test('BIRD learns the routes of all hosts', async () => {
    daemon = await RoutingDaemon.startBird(router, await block('bird'));
    await expectRoutes('bird');
  });

  test('BIRD learns them from hosts in its own AS', async () => {
    const config = (await block('bird')).replace('as 64512;', 'as 64513;');
    daemon = await RoutingDaemon.startBird(router, config);
    await expectRoutes('bird', 64_513);
  });

  test('BIRD has a session for each family with a host that names both default gateways', async () => {
    const overIpv6 = (await block('bird'))
      .replace(/^.*?(?=protocol bgp lbd)/s, '')
      .replace(/^protocol kernel.*/ms, '')
      .replace('protocol bgp lbd', 'protocol bgp lbd6')
      .replace('"lbd"', '"six"')
      .replace('10.77.0.0/24', 'fd77::/64');
    daemon = await RoutingDaemon.startBird(router, `${await block('bird')}${overIpv6}`);
    const peers = ['v4', 'v6'].map((family) => `[[bgp.peer]]\ngateway = "${family}"\nasn = 64513\n`);
    await lab.startLbd(hosts[0], `[bgp]\nasn = 64512\n${peers.join('')}${POOL}`);
    const sessions = async () =>
      (await peersOf(hosts[0])).map(({ address, state }) => `${address} ${state}`).join();
    const expected = `${GATEWAY} established,fd77::1 established`;
    await waitFor(async () => (await sessions()) === expected, { describe: expected });
  });

  test('lbd keeps reporting that BIRD has an unexpected ASN, with the line that configures the expected ASN', async () => {
    daemon = await RoutingDaemon.startBird(router, await block('bird'));
    const toml = (await bgpTables()).replace('asn = 64513', 'asn = 64999');
    const line = toml.split('\n').findIndex((text) => text.startsWith('asn = 64999')) + 1;
    await lab.startLbd(hosts[0], toml + POOL);
    const cause = new RegExp(`^\\D*64513, expected 64999 \\(/etc/lbd\\.toml:${line}\\)`);
    let reasons = new Set<string>();
    await waitFor(
      async () => {
        const { reason } = (await peersOf(hosts[0]))[0] ?? {};
        if (reason !== undefined) reasons = reasons.add(reason);
        return reason?.includes('since then');
      },
      { describe: 'BIRD to close a later connection' },
    );
    assert.deepEqual(
      [...reasons].filter((reason) => !cause.test(reason)),
      [],
    );
  });

  if (!IS_TEST_ALL) return;

  test('FRR learns the routes of all hosts', async () => {
    daemon = await RoutingDaemon.startFrr(router, await block('frr'), ['bgpd', 'bfdd']);
    await expectRoutes('bgp');
  });

  test('FRR learns them from a host that it knows by name, and without graceful restart', async () => {
    const named = (await block('frr', 1)).replace('10.77.0.11', hosts[0].ip);
    const config = `${await block('frr')}${named} neighbor lbd graceful-restart-disable\n`;
    daemon = await RoutingDaemon.startFrr(router, config, ['bgpd', 'bfdd']);
    await expectRoutes('bgp');
  });
});
