import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { BgpDocument, BgpPeerStatus } from '../../src/daemon/types.ts';
import { ROUTER_SYSCTLS, Witness } from '../support/bgp/bgp-witness.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import type { Lbd } from '../support/lab/lab-lbd.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { NO_ROUTING, RoutingDaemon } from '../support/routing.ts';
import { SKIP } from '../support/scenario.ts';
import { ServiceManager } from '../support/stand-ins/service-manager.ts';
import { expectOnLink, onLink, VirtualLab } from '../support/virtual-lab.ts';
import { waitFor } from '../support/wait.ts';

const SECOND_SOURCE = '10.77.0.99';
const STANDS_STILL_MS = 20_000;
const POOL = `[[pool]]
name = "default"
addresses = ["203.0.113.0/24", "fd55::/120"]
`;
const WITHDRAWAL_LIMIT_MS = 1_000;
/** Time that a host's kernel needs to apply a change. */
const SLACK_MS = 500;

/**
 * Each suite has its own host and runs in parallel. Every lbd also has a session with FRR, which must not be affected
 * unless its host is cut off.
 */
describe('a fault of a router or of the host:', { skip: SKIP || NO_ROUTING, concurrency: true }, () => {
  let lab: VirtualLab;
  let first: Witness;
  let second: Witness;
  let frr: Witness;

  before(async () => {
    ServiceManager.build();
    const sysctls = ROUTER_SYSCTLS;
    const beside = { nics: { eth0: { addresses: ['10.77.0.14/24', 'fd77::14/64', `${SECOND_SOURCE}/24`] } } };
    lab = await VirtualLab.start({
      hosts: { network: {}, still: {}, beside, alone: {}, unread: {}, allocator: {}, late: {} },
      others: { first: { sysctls }, second: { sysctls }, frr: { sysctls }, deaf: { sysctls } },
    });
    [first, second, frr] = await Promise.all([
      Witness.start('bird', lab.host('first')),
      Witness.start('bird', lab.host('second')),
      Witness.start('frr', lab.host('frr')),
    ]);
    // One lbd gives out addresses for all. It is one that no test pauses or kills.
    const allocator = await lab.startLbd(lab.host('allocator'), POOL);
    await allocator.waitForStatus(({ kubernetes }) => kubernetes.allocator.self, {
      describe: 'the allocator',
    });
  });
  after(() => lab?.close());

  function toml(gateway = '', core = ''): string {
    return `[bgp]
asn = 64512
[[bgp.peer]]
name = "gateway"
${gateway}
[[bgp.peer]]
name = "core"
address = "${frr.host.ip}"
${core}
${POOL}`;
  }

  const addressOf = ({ ip }: LabHost) => `203.0.113.${ip.split('.').at(-1)}`;

  async function serve(host: LabHost): Promise<void> {
    await lab.setEndpoints(host.name, [host]);
    await lab.serve(host.name, [addressOf(host)], { externalTrafficPolicy: 'Local' });
  }

  /** Resolves when exactly these routers send the host's address to the host. */
  async function learn(host: LabHost, expected: readonly Witness[]): Promise<void> {
    await Promise.all(
      [first, second, frr].map((router) =>
        router.routes.until(addressOf(host), expected.includes(router) ? [host] : [], 30_000),
      ),
    );
  }

  /** Waits until `lbctl bgp` shows the peer in this state. */
  async function peer(
    host: LabHost,
    name: string,
    isExpected: (peer: BgpPeerStatus) => boolean,
  ): Promise<BgpPeerStatus> {
    return waitFor(
      async () => {
        const { stdout } = await lab.command(host, 'lbctl', ['bgp', '--json']);
        const { peers } = JSON.parse(stdout) as BgpDocument;
        const found = peers.find((each) => each.name === name);
        if (found !== undefined && isExpected(found)) return found;
        throw new Error(JSON.stringify(peers));
      },
      { describe: `${name} at ${host.name}`, timeoutMs: 20_000, everyMs: 100 },
    );
  }

  const isUp = ({ state }: BgpPeerStatus) => state === 'established';

  test('BFD starts when the route to a router comes after lbd, and a former gateway takes new settings', async () => {
    const host = lab.host('late');
    await host.ipBatch([
      `route replace default via ${first.host.ip}`,
      `route add unreachable ${frr.host.ip}/32`,
    ]);
    const lbd = await lab.startLbd(host, toml('', 'bfd = "1s"'));
    await serve(host);
    await learn(host, [first]);
    await host.ipBatch([`route del unreachable ${frr.host.ip}/32`]);
    await peer(host, 'core', ({ bfd }) => bfd?.state === 'up');
    await host.ipBatch([`route replace default via ${second.host.ip}`]);
    await learn(host, [first, second, frr]);
    const { sessions } = await first.heard(host);
    await lbd.reload(toml('hold_time = "60s"', 'bfd = "1s"'));
    await waitFor(async () => (await first.heard(host)).sessions > sessions, {
      describe: 'a session with the new hold time',
      timeoutMs: 20_000,
    });
    await peer(host, `gateway ${first.host.ip}`, isUp);
    await learn(host, [first, second, frr]);
  });

  describe('the network', { concurrency: 1 }, () => {
    let host: LabHost;

    before(async () => {
      host = lab.host('network');
      await setGateways(first);
      await lab.startLbd(host, toml());
      await serve(host);
      await learn(host, [first, frr]);
    });

    const setGateways = (...gateways: readonly Witness[]) => {
      const hops = gateways.map((gateway) => `nexthop via ${gateway.host.ip}`).join(' ');
      return host.ipBatch([`route replace default ${hops}`]);
    };

    test('the router learns all routes again when it reboots', async () => {
      await first.stop();
      await peer(host, 'gateway', (each) => !isUp(each));
      await first.startDaemon();
      await peer(host, 'gateway', isUp);
      await learn(host, [first, frr]);
    });

    /** The router hears and answers nothing of the host any more, until it is no peer. */
    const loseRouter = async (router: Witness) => {
      const cut = await lab.lab.segment().drop({ from: host, to: router.host });
      await waitFor(
        async () => {
          const { stdout } = await lab.command(host, 'lbctl', ['bgp', '--json']);
          return (JSON.parse(stdout) as BgpDocument).peers.every(({ address }) => address !== router.host.ip);
        },
        { describe: `${router.host.name} to be no peer`, timeoutMs: 60_000, everyMs: 200 },
      );
      await cut.remove();
    };

    test('another gateway becomes a peer at once, and the router stays one while it answers', async () => {
      const { sessions } = await first.heard(host);
      await setGateways(second);
      await learn(host, [first, second, frr]);
      assert.equal((await first.heard(host)).sessions, sessions);
      await loseRouter(first);
      await learn(host, [second, frr]);
    });

    test('each hop of a multipath default route is a peer', async () => {
      await setGateways(first, second);
      await learn(host, [first, second, frr]);
      await setGateways(first);
      await loseRouter(second);
      await learn(host, [first, frr]);
    });

    test('no session ends when the default route is missing for a moment', async () => {
      const before = await first.heard(host);
      await host.ipBatch(['route del default']);
      await peer(host, 'gateway', isUp);
      await setGateways(first);
      await learn(host, [first, frr]);
      assert.deepEqual(await first.heard(host), before);
    });

    test('no other peer is affected', async () => {
      assert.equal((await frr.heard(host)).sessions, 1);
    });

    test('no router is affected when the NIC loses its carrier for a moment', async () => {
      const before = [await first.heard(host), await frr.heard(host)];
      const sinceMs = labTimeMs();
      await lab.lab.segment().carrierDown(host);
      await lab.lab.segment().carrierUp(host);
      await peer(host, 'gateway', isUp);
      assert.deepEqual([await first.heard(host), await frr.heard(host)], before);
      assert.deepEqual(first.routes.lossesSince(addressOf(host), sinceMs), []);
    });

    test('routers keep the session and the routes when the NIC goes down and up', async () => {
      await lab.setEndpoints('ipv6', [host]);
      await lab.serve('ipv6', ['fd55::1'], { externalTrafficPolicy: 'Local' });
      await first.routes.until('fd55::1', [host]);
      const before = await first.heard(host);
      const sinceMs = labTimeMs();
      await host.linkDown();
      await host.ipBatch([
        'link set eth0 up',
        `addr replace ${host.ip6}/64 dev eth0 nodad`,
        `route replace default via ${first.host.ip}`,
      ]);
      await peer(host, 'gateway', isUp);
      // Any UPDATE that the fault caused arrives before this one.
      await lab.setEndpoints(host.name, []);
      await learn(host, []);
      assert.equal(first.routes.lossesSince(addressOf(host), sinceMs).length, 1);
      assert.deepEqual(first.routes.lossesSince('fd55::1', sinceMs), []);
      assert.deepEqual(await first.heard(host), { ...before, updates: before.updates + 1 });
      await lab.setEndpoints(host.name, [host]);
      await learn(host, [first, frr]);
    });

    test('the session returns when the NIC goes down and comes up under another name', async () => {
      await host.linkDown();
      await host.ipBatch(['link set eth0 name lan0']);
      await host.ipBatch([
        'link set lan0 up',
        `addr replace ${host.ip}/24 dev lan0 brd +`,
        `route replace default via ${first.host.ip}`,
      ]);
      await peer(host, 'gateway', isUp);
      await learn(host, [first, frr]);
    });
  });

  describe('lbd', { concurrency: 1 }, () => {
    test('routers drop the routes while lbd is paused for 20 s, and then learn them again', async () => {
      const host = lab.host('still');
      await host.ipBatch([`route replace default via ${first.host.ip}`]);
      const lbd = await lab.startLbd(host, toml());
      await serve(host);
      await learn(host, [first, frr]);
      const stillFromMs = labTimeMs();
      lbd.kill('SIGSTOP');
      await learn(host, []);
      await waitFor(() => labTimeMs() - stillFromMs >= STANDS_STILL_MS, {
        describe: 'the 20 s to pass',
        timeoutMs: 2 * STANDS_STILL_MS,
        everyMs: 100,
      });
      lbd.kill('SIGCONT');
      await learn(host, [first, frr]);
    });
  });

  describe('BIRD beside lbd', { concurrency: 1 }, () => {
    let host: LabHost;
    let lbd: Lbd;

    test('lbctl names the user of BIRD when BIRD has a session with the same router', async () => {
      host = lab.host('beside');
      await RoutingDaemon.startBird(
        host,
        `router id ${host.ip};
protocol device { }
protocol bfd { interface "*" { }; }
protocol static { ipv4; route 198.51.100.7/32 blackhole; }
protocol bgp uplink { local ${host.ip} as 64512; neighbor ${first.host.ip} as 64513; bfd on;
  ipv4 { import none; export all; }; }`,
      );
      await first.routes.until('198.51.100.7', [host]);
      lbd = await lab.startLbd(host, toml(`address = "${first.host.ip}"`, 'bfd = "300ms"'));
      await serve(host);
      const { reason } = await peer(host, 'gateway', ({ reason }) => reason?.startsWith('user ') === true);
      assert.equal(reason, `user root has a session from ${host.ip} to it: set another source`);
    });

    test('lbctl names the port, and BGP continues, when BIRD has the port of BFD', async () => {
      const { bfd } = await peer(host, 'core', isUp);
      assert.equal(bfd?.problem, 'user root has UDP port 3784');
      await learn(host, [frr]);
    });

    test('BIRD keeps its session when lbd has one from another source address', async () => {
      await lbd.reload(toml(`address = "${first.host.ip}"\nsource = "${SECOND_SOURCE}"`, 'bfd = "300ms"'));
      await peer(host, 'gateway', isUp);
      await waitFor(() => first.routes.hops(addressOf(host)).join() === SECOND_SOURCE, {
        describe: 'a route over the other source',
      });
      assert.deepEqual(first.routes.hops('198.51.100.7'), [host.ip]);
    });
  });

  test('lbd removes a withdrawn address within a second when a router reads nothing', async () => {
    const host = lab.host('unread');
    const deaf = await Witness.start('bird', lab.host('deaf'));
    const lbd = await lab.startLbd(host, toml(`address = "${deaf.host.ip}"`));
    await serve(host);
    for (const router of [deaf, frr]) await router.routes.until(addressOf(host), [host]);
    await expectOnLink(host, [`${addressOf(host)}/32`]);
    deaf.pause();
    await lab.lab.api.deleteService(host.name);
    await frr.routes.until(addressOf(host), []);
    const { time } = await lbd.waitForLog('virtual.programmed', { removed: 1 });
    const withdrawnAt = await waitFor(async () => (await frr.timesOf(host, 'withdrawn'))[0], {
      describe: 'the withdrawal in the log of FRR',
    });
    const waitedMs = Date.parse(String(time)) - withdrawnAt;
    assert.ok(waitedMs > 0 && waitedMs < WITHDRAWAL_LIMIT_MS + SLACK_MS, `${waitedMs} ms`);
    assert.ok(isUp(await peer(host, 'core', () => true)));
  });

  describe('the record of the previous lbd', { concurrency: 1 }, () => {
    let host: LabHost;
    let service: ServiceManager;

    before(async () => {
      host = lab.host('alone');
      await host.ipBatch([`route replace default via ${second.host.ip}`]);
      service = await ServiceManager.start(lab.lab, host, toml());
      await serve(host);
      await learn(host, [second, frr]);
    });

    /** Resolves with the record once it contains the route, up to 0.5 s after routers have it. */
    const recorded = (): Promise<string> =>
      waitFor(
        async () => {
          const text = await host.readFile('/run/lbd/bgp.json');
          return text.includes(addressOf(host)) && text.endsWith('\n') && text;
        },
        { describe: 'a record with the route' },
      );

    test('can be truncated: routers keep the routes when lbd is killed', async () => {
      const sinceMs = labTimeMs();
      const { sessions } = await second.heard(host);
      const text = await recorded();
      await host.writeFile('/run/lbd/bgp.json', text.slice(0, text.length / 2));
      await service.restart('kill');
      await peer(host, 'gateway', isUp);
      await waitFor(async () => (await second.heard(host)).sessions === sessions + 1, {
        describe: 'another session',
      });
      for (const { routes } of [second, frr])
        assert.deepEqual(routes.lossesSince(addressOf(host), sinceMs), [], service.output);
    });

    test('names a former gateway: it stays a peer when lbd is restarted, and when it is killed', async () => {
      await host.ipBatch([`route replace default via ${first.host.ip}`]);
      await learn(host, [first, second, frr]);
      await waitFor(async () => JSON.parse(await recorded()).formerGateways.length === 1, {
        describe: 'the former gateway in the record',
      });
      const sinceMs = labTimeMs();
      for (const how of ['restart', 'kill'] as const) {
        await service.restart(how);
        await peer(host, 'gateway', isUp);
        await peer(host, `gateway ${second.host.ip}`, isUp);
      }
      for (const { routes } of [first, second, frr])
        assert.deepEqual(routes.lossesSince(addressOf(host), sinceMs), [], service.output);
      await host.ipBatch([`route replace default via ${second.host.ip}`]);
      await peer(host, 'gateway', ({ address }) => address === second.host.ip);
    });

    test('is enough to restart lbd without the API server', async () => {
      const sinceMs = labTimeMs();
      await recorded();
      const cut = await lab.lab.segment().drop({ from: host, match: 'tcp dport 6443' });
      await service.restart('kill');
      await peer(host, 'gateway', (each) => isUp(each) && each.told.v4 === 1);
      await cut.remove();
      for (const { routes } of [second, frr])
        assert.deepEqual(routes.lossesSince(addressOf(host), sinceMs), [], service.output);
      assert.equal((await onLink(host))?.length, 1);
    });
  });
});
