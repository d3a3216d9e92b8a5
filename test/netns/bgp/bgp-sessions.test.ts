import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { startSpeaker, waitForStanding } from '../../support/bgp/bgp-lab.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { birdc, NO_ROUTING, RoutingDaemon, vtysh } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/** Ordered by age, the oldest first. */
const ROUTES = ['203.0.113.9/32', '203.0.113.8/32', '203.0.113.7/32', '2001:db8:5::9/128'];
type Daemon = 'bird' | 'frr';
const DAEMONS: readonly Daemon[] = IS_TEST_ALL ? ['bird', 'frr'] : ['bird'];

/** For sessions that a test ends by silence. A busy machine may end the others, too, if they are as short. */
const SOON = 'hold_time = "3s"';

/** Sessions of one speaker with each daemon. Each has its own source address, by which a router tells them apart. */
const KINDS = {
  ibgp: { source: '10.77.0.101', toml: 'local_asn = 64513' },
  password: { source: '10.77.0.102', toml: `password_file = "/etc/lbd/password"\n${SOON}` },
  strange: { source: '10.77.0.103', toml: `password_file = "/etc/lbd/wrong"\n${SOON}` },
  near: { source: '10.77.0.104', toml: 'ttl_security = true' },
  limit: { source: '10.77.0.105', toml: 'max_prefixes = 2' },
  overfull: { source: '10.77.0.106', toml: '' },
} as const;
type Kind = keyof typeof KINDS;

/** Location of the hosts and routers: the lab's first subnet, and one behind a router. */
const FAR = '10.77.1.13';
const FAR_BUT_STRICT = '10.77.1.14';

describe('sessions with real routers', { skip: SKIP || NO_ROUTING }, () => {
  let lab: Lab;
  let speaker: LabProcess;
  let far: LabProcess;

  before(async () => {
    const sources = Object.values(KINDS).map(({ source }) => `${source}/24`);
    const toFar = { routes: ['10.77.1.0/24 via 10.77.0.1'] };
    lab = await createLab({
      segments: { lan: {}, far: {} },
      hosts: {
        h1: { nics: { eth0: { addresses: ['10.77.0.11/24', 'fd77::11/64', ...sources] } } },
        h2: {
          nics: {
            eth0: { segment: 'far', addresses: [`${FAR}/24`, `${FAR_BUT_STRICT}/24`, 'fd77:1::13/64'] },
          },
        },
        h3: {},
        bird: toFar,
        frr: toFar,
        hop: {
          nics: {
            eth0: { addresses: ['10.77.0.1/24'] },
            eth1: { segment: 'far', addresses: ['10.77.1.1/24'] },
          },
          gateways: null,
          sysctls: { 'net.ipv4.ip_forward': '1' },
        },
      },
    });
    const [h1, h2, h3, bird, frr] = ['h1', 'h2', 'h3', 'bird', 'frr'].map((name) => lab.host(name)) as [
      LabHost,
      LabHost,
      LabHost,
      LabHost,
      LabHost,
    ];
    await h1.writeFile('/etc/lbd/password', 'secret');
    await h1.writeFile('/etc/lbd/wrong', 'another');
    await Promise.all([
      RoutingDaemon.startBird(bird, birdConfig(bird, h3, 'secret')),
      IS_TEST_ALL && RoutingDaemon.startFrr(frr, frrConfig(frr, h3), ['bgpd']),
    ]);
    const toBoth = (peer: (router: LabHost, name: Daemon) => string) =>
      `asn = 64512\n${DAEMONS.map((name) => peer(lab.host(name), name)).join('\n')}`;
    speaker = await startSpeaker(h1, bird, toBoth(peersOfKinds), {
      addresses: [h1.ip, h1.ip6, ...Object.values(KINDS).map(({ source }) => source)],
    });
    far = await startSpeaker(
      h2,
      bird,
      toBoth(
        (router, name) => `${peer(name, router.ip, FAR)}\n${peer(`${name}-strict`, router.ip, FAR_BUT_STRICT)}
ttl_security = true`,
      ),
      { addresses: [FAR, FAR_BUT_STRICT] },
    );
    const v6 = await startSpeaker(
      h3,
      bird,
      toBoth((router, name) => peer(name, router.ip6, h3.ip6)),
      { addresses: [h3.ip6] },
    );
    for (const each of [speaker, far, v6]) each.write(`${JSON.stringify(ROUTES)}\n`);
  });
  after(() => lab?.close());

  function peersOfKinds(router: LabHost, name: Daemon): string {
    return Object.entries(KINDS)
      .map(([kind, { source, toml }]) => `${peer(`${name}-${kind}`, router.ip, source)}\n${toml}`)
      .join('\n');
  }

  /** The routes that the daemon has from the neighbour, as text. The neighbour's name is that of BIRD's protocol. */
  function routesAt(daemon: Daemon, name: string, neighbour: string): Promise<string> {
    const host = lab.host(daemon);
    if (daemon === 'bird') return birdc(host, 'show', 'route', 'all', 'protocol', PROTOCOL + name);
    return vtysh(host, `show bgp ipv4 unicast neighbors ${neighbour} routes`);
  }

  /** Resolves with the daemon's routes from this kind of session, once `route` is there. */
  function told(daemon: Daemon, name: string, neighbour: string, route = '203.0.113.9/32'): Promise<string> {
    return waitFor(
      async () => {
        const text = await routesAt(daemon, name, neighbour);
        return text.includes(route) ? text : undefined;
      },
      { describe: `a route of ${name} at ${daemon}` },
    );
  }

  function toldOf(daemon: Daemon, kind: Kind, route?: string): Promise<string> {
    return told(daemon, kind, KINDS[kind].source, route);
  }

  for (const daemon of DAEMONS) {
    test(`${daemon}: iBGP routes have a local preference and an empty AS path`, async () => {
      const text = await toldOf(daemon, 'ibgp');
      if (daemon === 'bird') assert.match(text, /BGP\.as_path: *\n[\s\S]*BGP\.local_pref: 100/);
      // Metric, LocPrf, weight, path.
      else assert.match(text, /203\.0\.113\.9\/32 +10\.77\.0\.101 +100 +0 +i/);
    });

    test(`${daemon}: a session works over two hops, unless ttl_security forbids it`, async () => {
      await told(daemon, 'far', FAR);
      await waitForStanding(
        far,
        ({ peers }) => peers.some(({ name, reason }) => name === `${daemon}-strict` && reason !== undefined),
        { describe: 'the strict session to fail' },
      );
      assert.doesNotMatch(await routesAt(daemon, 'strict', FAR_BUT_STRICT), /203\.0\.113/);
    });

    test(`${daemon}: a session works with TTL security on both sides`, async () => {
      await toldOf(daemon, 'near', '203.0.113.7/32');
    });

    test(`${daemon}: IPv4 routes have an IPv6 next hop`, async () => {
      const { ip6 } = lab.host('h3');
      assert.match(await told(daemon, 'six', ip6), new RegExp(ip6));
    });

    test(`${daemon}: the session stays up when max_prefixes withholds the newest Services`, async () => {
      const text = await toldOf(daemon, 'limit', '203.0.113.8/32');
      assert.doesNotMatch(text, /203\.0\.113\.7\/32/);
    });

    test(`${daemon}: the router gives the reason when it receives too many prefixes`, async () => {
      const reason = daemon === 'frr' ? / 1 IPv4 prefixes/ : /maximum .*prefixes/;
      await waitForStanding(
        speaker,
        ({ peers }) =>
          peers.some((each) => each.name === `${daemon}-overfull` && reason.test(each.reason ?? '')),
        { describe: `${reason}` },
      );
    });
  }

  test('MD5 works with the right password, fails with a wrong one, and can change while the session is up', async () => {
    const [h1, bird, frr, h3] = [lab.host('h1'), lab.host('bird'), lab.host('frr'), lab.host('h3')];
    const statusIs = (kind: Kind, isUp: boolean) =>
      waitForStanding(
        speaker,
        ({ peers }) =>
          peers.filter(({ name, status }) => name.endsWith(`-${kind}`) && (status === 'established') === isUp)
            .length === DAEMONS.length,
        { describe: `${kind} to be ${isUp ? 'up' : 'down'}` },
      );
    const reload = () => {
      const toml = `asn = 64512\n${DAEMONS.map((name) => peersOfKinds(lab.host(name), name)).join('\n')}`;
      speaker.write(`${JSON.stringify({ toml })}\n`);
    };
    await statusIs('password', true);
    await statusIs('strange', false);
    // On the open connections: the routers still have the old password, so they drop every segment.
    await h1.writeFile('/etc/lbd/password', 'changed');
    await h1.writeFile('/etc/lbd/wrong', 'secret');
    reload();
    await statusIs('strange', true);
    await statusIs('password', false);
    await bird.writeFile('/run/lab/hosts/bird/routing/bird.conf', birdConfig(bird, h3, 'changed'));
    await birdc(bird, 'configure');
    if (IS_TEST_ALL)
      await vtysh(
        frr,
        'configure terminal',
        'router bgp 64513',
        `neighbor ${KINDS.password.source} password changed`,
      );
    await statusIs('password', true);
  });
});

function peer(name: string, address: string, source: string): string {
  return `[[peer]]\nname = "${name}"\naddress = "${address}"\nsource = "${source}"`;
}

/** Prefix for names in BIRD, because some would be keywords of its language. */
const PROTOCOL = 'to_';

function birdConfig(bird: LabHost, h3: LabHost, password: string): string {
  const protocol = (name: string, neighbour: string, options: string, channel = '') =>
    `protocol bgp ${PROTOCOL}${name} {
  local as 64513; neighbor ${neighbour}; passive on; error wait time 1, 2; ${options}
  ipv4 { import all; export none; ${channel} };
}`;
  const outside = (kind: Kind) => `${KINDS[kind].source} as 64512`;
  return `router id ${bird.ip};
protocol device { }
protocol direct { ipv4; }
protocol static { ipv4; route 10.77.1.0/24 via 10.77.0.1; }
${protocol('ibgp', `${KINDS.ibgp.source} as 64513`, '')}
${protocol('password', outside('password'), `password "${password}";`)}
${protocol('strange', outside('strange'), 'password "secret";')}
${protocol('near', outside('near'), 'ttl security on;')}
${protocol('limit', outside('limit'), '', 'import limit 2 action disable;')}
${protocol('overfull', outside('overfull'), '', 'import limit 1 action restart;')}
${protocol('far', `${FAR} as 64512`, 'multihop 2;')}
${protocol('strict', `${FAR_BUT_STRICT} as 64512`, 'multihop 2;')}
${protocol('six', `${h3.ip6} as 64512`, '', 'extended next hop on;')}
`;
}

function frrConfig(frr: LabHost, h3: LabHost): string {
  const { ibgp, password, strange, near, limit, overfull } = KINDS;
  const outside = [password, strange, near, limit, overfull].map(({ source }) => source);
  const all = [ibgp.source, ...outside, FAR, FAR_BUT_STRICT, h3.ip6];
  return `router bgp 64513
 bgp router-id ${frr.ip}
 no bgp ebgp-requires-policy
 neighbor ${ibgp.source} remote-as 64513
${[...outside, FAR, FAR_BUT_STRICT, h3.ip6].map((ip) => ` neighbor ${ip} remote-as 64512`).join('\n')}
${all.map((ip) => ` neighbor ${ip} passive`).join('\n')}
 neighbor ${password.source} password secret
 neighbor ${strange.source} password secret
 neighbor ${near.source} ttl-security hops 1
 neighbor ${FAR} ebgp-multihop 2
 neighbor ${FAR_BUT_STRICT} ebgp-multihop 2
 neighbor ${h3.ip6} capability extended-nexthop
 address-family ipv4 unicast
  neighbor ${limit.source} maximum-prefix 2
  neighbor ${overfull.source} maximum-prefix 1
  neighbor ${h3.ip6} activate
 exit-address-family
`;
}
