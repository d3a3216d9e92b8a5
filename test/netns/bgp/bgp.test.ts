import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { startSpeaker } from '../../support/bgp/bgp-lab.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { birdc, NO_ROUTING, RoutingDaemon, vtysh } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const ROUTES = ['203.0.113.9/32', '203.0.113.0/24', '2001:db8:5::9/128'];

/** The speaker with real routers. The tests check the routers' own tables. */
describe('the BGP speaker', { skip: SKIP || NO_ROUTING }, () => {
  let lab: Lab;
  before(async () => {
    lab = await createLab({ hosts: { h1: {}, h2: {}, bird: {}, frr: {} } });
  });
  after(() => lab?.close());

  async function start(host: LabHost, router: LabHost, toml: string): Promise<LabProcess> {
    const speaker = await startSpeaker(host, router, toml);
    speaker.write(`${JSON.stringify(ROUTES)}\n`);
    return speaker;
  }

  test('sends BIRD routes of both families with every attribute, withdraws them, and ends the session when BFD detects a dead path', async () => {
    const [host, router] = [lab.host('h1'), lab.host('bird')];
    await RoutingDaemon.startBird(
      router,
      `router id ${router.ip};
protocol device { }
protocol bfd { interface "*" { min rx interval 900 ms; min tx interval 900 ms; multiplier 3; }; }
protocol bgp h1 {
  local as 64513; neighbor ${host.ip} as 64512; passive on; bfd on; password "secret"; error wait time 1, 2;
  ipv4 { import all; export none; }; ipv6 { import all; export none; };
}`,
    );
    await host.writeFile('/etc/lbd/tor.password', 'secret');
    const speaker = await start(
      host,
      router,
      `asn = 64512
[[peer]]
asn = 64513
bfd = "900ms"
hold_time = "240s"
password_file = "/etc/lbd/tor.password"
[[advertise]]
communities = ["64512:100", "64512:1:2", "no-export"]
med = 7
prepend = 2
weight = "endpoints"`,
    );
    const table = await waitFor(
      async () => {
        const text = await birdc(router, 'show', 'route', 'all');
        return ROUTES.every((route) => text.includes(route)) ? text : undefined;
      },
      { describe: 'the routes at BIRD' },
    );
    const [, attributes = ''] = /203\.0\.113\.9\/32 +([\s\S]*?)(?=\n\S|$)/.exec(table) ?? [];
    for (const expected of [
      'BGP.as_path: 64512 64512 64512',
      `BGP.next_hop: ${host.ip}`,
      'BGP.med: 7',
      'BGP.community: (64512,100) (65535,65281)',
      'BGP.large_community: (64512, 1, 2)',
      // Link bandwidth of 64512: 3,000,000 as a float of 32 bits.
      'BGP.ext_community: (unknown 0x4, 64512, 1245125376)',
    ])
      assert.ok(attributes.includes(expected), `${expected}\n${attributes}`);
    assert.match(table, new RegExp(`BGP.next_hop: ${host.ip6}`));

    speaker.write(`${JSON.stringify(ROUTES.slice(0, 1))}\n`);
    await waitFor(async () => !(await birdc(router, 'show', 'route')).includes('203.0.113.0/24'), {
      describe: 'the withdrawal',
    });
    // Interval and timeout are in the last two columns. Until both sides are up, BFD sends one packet a second (RFC 5880 6.8.3).
    const isFast = /10\.77\.\S+ +eth0 +Up .* 0\.900 +2\.700/;
    await waitFor(async () => isFast.test(await birdc(router, 'show', 'bfd', 'sessions')), {
      describe: 'BFD to be up with 900 ms',
    });
    await speaker.waitForLine(/bfd\.session\.up/);
    await lab.segment().disconnect(host);
    // The hold time is longer than a test waits, so only BFD can end the session.
    await speaker.waitForLine(/bfd\.session\.down/, { describe: 'BFD to notice' });
    await waitFor(async () => !(await birdc(router, 'show', 'route')).includes('203.0.113.9/32'), {
      describe: 'the route to go at BIRD',
    });
    await speaker.stop('SIGKILL');
  });

  if (!IS_TEST_ALL) return;

  test('sends FRR the link bandwidth, which FRR uses as the weight of a path', async () => {
    const [host, router] = [lab.host('h2'), lab.host('frr')];
    await RoutingDaemon.startFrr(
      router,
      `router bgp 64513
 bgp router-id ${router.ip}
 no bgp ebgp-requires-policy
 neighbor ${host.ip} remote-as 64512
 neighbor ${host.ip} passive
 address-family ipv6 unicast
  neighbor ${host.ip} activate
 exit-address-family
`,
      ['bgpd'],
    );
    const speaker = await start(host, router, 'asn = 64512\n[[peer]]\n[[advertise]]\nweight = "endpoints"');
    const shown = await waitFor(
      async () => {
        const text = await vtysh(router, 'show bgp ipv4 unicast 203.0.113.9', 'show bgp ipv6 unicast');
        return text.includes('64512') && text.includes('2001:db8:5::9/128') ? text : undefined;
      },
      { describe: 'the routes at FRR' },
    );
    assert.match(shown, /LB:64512:3000000 \(24\.000 Mbps\)/);
    await speaker.stop('SIGKILL');
  });
});
