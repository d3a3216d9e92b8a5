import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { PATIENT_HOLD } from '../../support/bgp/bgp-witness.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { linkLocal } from '../../support/lab/lab-topology.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { birdc, NO_ROUTING, RoutingDaemon, vtysh } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { expectPing, VirtualLab } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const SPEAKER = fileURLToPath(new URL('../../support/bgp/unnumbered-speaker.ts', import.meta.url));
const ROUTES = ['203.0.113.9/32', '2001:db8:5::9/128'];
/** The router's address, on its loopback interface: its NICs have only link-local addresses. */
const ROUTER_IPS = ['192.0.2.1', '2001:db8:6::1'];

const ASN = 'asn = 64512\n[[peer]]';

/** The router's configuration under "Unnumbered sessions" of docs/routers.md, with the name of its NIC here. */
function documented(language: 'frr' | 'bird'): string {
  const page = readFileSync(new URL('../../../docs/routers.md', import.meta.url), 'utf8');
  const [, section = ''] = page.split('## Unnumbered sessions');
  const [, config = ''] = new RegExp(`\`\`\`${language}\\n([^\`]+)\`\`\``).exec(section) ?? [];
  assert.ok(config.includes('swp1'), `docs/routers.md has a configuration for ${language}`);
  return config.replaceAll('swp1', 'eth0');
}

const BIRD_LOG = '/run/lab/hosts/bird/routing/messages.log';

function startBird(router: LabHost): Promise<RoutingDaemon> {
  return RoutingDaemon.startBird(
    router,
    `router id 192.0.2.1;
log "${BIRD_LOG}" all;
debug protocols { events };
protocol device { }
protocol kernel { ipv4 { import none; export where source = RTS_BGP; }; }
protocol kernel { ipv6 { import none; export where source = RTS_BGP; }; }
${documented('bird')}`,
  );
}

/** Links with only link-local addresses, as between a host and its top-of-rack switch. */
describe('unnumbered sessions of the BGP speaker', { skip: SKIP || NO_ROUTING }, () => {
  let lab: Lab;
  before(async () => {
    const bare = { v4: null, v6: null };
    const [toFrr, toBird] = [{ eth0: { segment: 'frr' } }, { eth0: { segment: 'bird' } }];
    lab = await createLab({
      segments: { frr: bare, bird: bare },
      hosts: { h1: { nics: toFrr }, frr: { nics: toFrr }, h2: { nics: toBird }, bird: { nics: toBird } },
    });
    // The Service addresses that lbd would add to the hosts, and the routers' own addresses.
    for (const host of [lab.host('h1'), lab.host('h2')]) await addToLoopback(host, ROUTES);
    for (const router of [lab.host('frr'), lab.host('bird')]) await addToLoopback(router, ROUTER_IPS);
  });
  after(() => lab?.close());

  async function addToLoopback(host: LabHost, addresses: readonly string[]): Promise<void> {
    await host.ipBatch(['link set lo up', ...addresses.map((address) => `addr add ${address} dev lo`)]);
  }

  /** The host's routes back through the router, as its network manager would keep them. */
  async function route(
    host: LabHost,
    nic: string,
    destinations: readonly string[],
    router: LabHost,
  ): Promise<void> {
    const hop = linkLocal(router.nic('eth0').mac);
    await host.ipBatch(
      destinations.map((destination) => `route replace ${destination} via inet6 ${hop} dev ${nic}`),
    );
  }

  async function start(host: LabHost, toml: string): Promise<LabProcess> {
    const speaker = await host.spawn([process.execPath, SPEAKER, toml, host.name]);
    speaker.write(`${JSON.stringify(ROUTES)}\n`);
    return speaker;
  }

  /** Checks that both routes in the router's kernel lead to the host, and that packets sent by them are answered. */
  async function assertReached(router: LabHost, host: LabHost): Promise<void> {
    const hop = linkLocal(host.nic('eth0').mac);
    for (const [index, prefix] of ROUTES.entries()) {
      const ip = prefix.split('/')[0] ?? '';
      await waitFor(
        async () => (await router.run(['ip', 'route', 'get', ip], { mayFail: true })).stdout.includes(hop),
        { describe: `${prefix} by ${hop} in the kernel of ${router.name}` },
      );
      await expectPing(router, ip, ['-I', ROUTER_IPS[index] ?? '']);
    }
  }

  /** Waits until the session has come up this many times. */
  async function assertUp(speaker: LabProcess, times: number): Promise<void> {
    await waitFor(() => speaker.stdout.split('"bgp.session.up"').length - 1 >= times, {
      describe: `session ${times}`,
    });
  }

  test('BIRD accepts the host by a range, and the speaker finds BIRD by its advertisements or as the default gateway', async () => {
    const [host, router] = [lab.host('h2'), lab.host('bird')];
    await startBird(router);
    await route(host, 'eth0', ['0.0.0.0/0', '::/0'], router);
    const first = await start(host, `${ASN}\ninterface = "eth0"`);
    await assertReached(router, host);
    assert.match(await birdc(router, 'show', 'protocols'), /lbd1 +BGP .* Established/);
    await first.stop('SIGKILL');

    const speaker = await start(host, ASN);
    await assertUp(speaker, 1);
    // The speaker keeps a gateway that is missing for a moment, and its session. Only the changed index shows that the
    // session is dead.
    await host.removeNic();
    await host.restoreNic();
    await route(host, 'eth0', ['0.0.0.0/0', '::/0'], router);
    await assertUp(speaker, 2);
    await assertReached(router, host);
  });

  if (!IS_TEST_ALL) return;

  test('FRR learns IPv4 routes with an IPv6 next hop (RFC 8950), also when the NIC is replaced or renamed', async () => {
    const [host, router] = [lab.host('h1'), lab.host('frr')];
    await RoutingDaemon.startFrr(router, documented('frr'), ['bgpd']);
    await route(host, 'eth0', ROUTER_IPS, router);
    const speaker = await start(host, `${ASN}\ninterface = "eth*"`);
    await assertReached(router, host);
    assert.match(await vtysh(router, 'show bgp ipv4 unicast 203.0.113.9'), /fe80:\S+ from eth0/);

    // The NIC returns with another index.
    await host.removeNic();
    await host.restoreNic();
    await assertUp(speaker, 2);
    await host.ipBatch([
      'link set eth0 down',
      'link set eth0 name eth7',
      'link set eth7 up',
      `addr replace ${linkLocal(host.nic('eth0').mac)}/64 dev eth7 nodad`,
    ]);
    await assertUp(speaker, 3);
    await route(host, 'eth7', ROUTER_IPS, router);
    await assertReached(router, host);
  });
});

const TOML = `[bgp]
asn = 64512
[[bgp.peer]]
interface = "uplink"
${PATIENT_HOLD}
[[pool]]
name = "default"
addresses = ["203.0.113.0/24", "fd55::/120"]
`;

describe('an unnumbered session of lbd', { skip: SKIP || NO_ROUTING }, () => {
  test('starts when the NIC gets the configured alternative name, and continues after a restart, before lbd receives the next router advertisement', async () => {
    ServiceManager.build();
    const lab = await VirtualLab.start({ hosts: { h1: {} }, others: { bird: {} } });
    try {
      const [host, router] = [lab.host('h1'), lab.host('bird')];
      await startBird(router);
      const lbd = await ServiceManager.start(lab.lab, host, TOML);
      await lab.setEndpoints('web', [host]);
      await lab.serve('web', ['203.0.113.1', 'fd55::1']);
      await host.ipBatch(['link property add dev eth0 altname uplink']);
      const hop = linkLocal(host.nic('eth0').mac);
      const routes = async () => (await router.run(['ip', '-6', 'route', 'show', 'fd55::1'])).stdout;
      await waitFor(async () => (await routes()).includes(hop), {
        describe: 'the route by the link-local address of the host',
      });
      await lbd.restart();
      await lab.serve('late', ['203.0.113.2']);
      await lab.setEndpoints('late', [host]);
      await waitFor(async () => (await birdc(router, 'show', 'route')).includes('203.0.113.2/32'), {
        describe: 'the route of a Service that came after the restart',
      });
      assert.equal((await router.readFile(BIRD_LOG)).match(/BGP session established/g)?.length, 1);
      await lbd.destroy();
    } finally {
      await lab.close();
    }
  });
});
