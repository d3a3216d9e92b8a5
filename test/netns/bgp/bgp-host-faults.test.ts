import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { PATIENT_HOLD, type Witness } from '../../support/bgp/bgp-witness.ts';
import { isUp, peersOf, RECORD, waitForPeer, waitForRecord } from '../../support/bgp/daemon-peers.ts';
import { GatewayLab, setGateways, vipOf } from '../../support/bgp/gateway-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { NO_TCPDUMP } from '../../support/real-root.ts';
import { NO_ROUTING, RoutingDaemon } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { expectOnLink, onLink, type VirtualLab } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const SECOND_SOURCE = '10.77.0.99';
/** The headers of IPv4 and of TCP with timestamps, and the message. */
const KEEPALIVE_PACKET_BYTES = 20 + 32 + 19;

/** Each suite has its own host. Faults that outlast the hold time are in test/slow/bgp/bgp-hold-time.test.ts. */
describe('a fault of a router or of the host:', { skip: SKIP || NO_ROUTING }, () => {
  let net: GatewayLab;
  let lab: VirtualLab;
  let first: Witness;
  let second: Witness;
  let core: Witness;

  before(async () => {
    ServiceManager.build();
    const beside = { nics: { eth0: { addresses: ['10.77.0.14/24', 'fd77::14/64', `${SECOND_SOURCE}/24`] } } };
    net = await GatewayLab.start({ network: {}, late: {}, beside, alone: {}, unread: {} });
    ({ lab, first, second, core } = net);
  });
  after(() => lab?.close());

  const toml = (toGateway = '', toCore = '') => net.toml([PATIENT_HOLD, toGateway], [PATIENT_HOLD, toCore]);

  test('BFD starts when the route to a router comes after lbd, and a former gateway takes new settings', async () => {
    const host = lab.host('late');
    await host.ipBatch([
      `route replace default via ${first.host.ip}`,
      `route add unreachable ${core.host.ip}/32`,
    ]);
    const lbd = await lab.startLbd(host, toml('', 'bfd = "1s"'));
    await net.serve(host);
    await net.learn(host, [first]);
    await host.ipBatch([`route del unreachable ${core.host.ip}/32`]);
    await waitForPeer(host, 'core', ({ bfd }) => bfd?.state === 'up');
    await host.ipBatch([`route replace default via ${second.host.ip}`]);
    await net.learn(host, [first, second, core]);
    const { sessions } = await first.heard(host);
    await lbd.reload(net.toml(['hold_time = "90s"'], [PATIENT_HOLD, 'bfd = "1s"']));
    await first.heardAll(host, sessions + 1);
    await waitForPeer(host, `gateway ${first.host.ip}`, isUp);
    await net.learn(host, [first, second, core]);
  });

  describe('the network', () => {
    let host: LabHost;

    before(async () => {
      host = lab.host('network');
      await setGateways(host, first);
      await lab.startLbd(host, toml());
      await net.serve(host);
      await net.learn(host, [first, core]);
    });

    test('the router learns all routes again when it reboots', async () => {
      const { sessions } = await first.heardAll(host);
      await first.stop();
      await first.host.run(['ip', 'route', 'flush', 'proto', 'bird']);
      await net.learn(host, [core]);
      await waitForPeer(host, 'gateway', (each) => !isUp(each));
      await first.startDaemon();
      await first.heardAll(host, sessions + 1);
      await waitForPeer(host, 'gateway', isUp);
      await net.learn(host, [first, core]);
    });

    test('no session ends when the default route is missing for a moment', async () => {
      const before = await first.heard(host);
      await host.ipBatch(['route del default']);
      await waitForPeer(host, 'gateway', isUp);
      await setGateways(host, first);
      await net.learn(host, [first, core]);
      assert.deepEqual(await first.heard(host), before);
    });

    test('no other peer is affected', async () => {
      assert.equal((await core.heard(host)).sessions, 1);
    });

    test('no router is affected when the NIC loses its carrier for a moment', async () => {
      const before = [await first.heardAll(host), await core.heardAll(host)];
      const sinceMs = labTimeMs();
      await lab.lab.segment().carrierDown(host);
      await lab.lab.segment().carrierUp(host);
      await waitForPeer(host, 'gateway', isUp);
      assert.deepEqual([await first.heard(host), await core.heard(host)], before);
      assert.deepEqual(first.routes.lossesSince(vipOf(host), sinceMs), []);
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
      await waitForPeer(host, 'gateway', isUp);
      // Any UPDATE that the fault caused arrives before this one.
      await lab.setEndpoints(host.name, []);
      await net.learn(host, []);
      assert.equal(first.routes.lossesSince(vipOf(host), sinceMs).length, 1);
      assert.deepEqual(first.routes.lossesSince('fd55::1', sinceMs), []);
      assert.deepEqual(await first.heard(host), { ...before, updates: before.updates + 1 });
      await lab.setEndpoints(host.name, [host]);
      await net.learn(host, [first, core]);
    });

    test('the session returns when the NIC goes down and comes up under another name', async () => {
      await host.linkDown();
      await host.ipBatch(['link set eth0 name lan0']);
      await host.ipBatch([
        'link set lan0 up',
        `addr replace ${host.ip}/24 dev lan0 brd +`,
        `route replace default via ${first.host.ip}`,
      ]);
      await waitForPeer(host, 'gateway', isUp);
      await net.learn(host, [first, core]);
    });
  });

  describe('BIRD beside lbd', () => {
    let host: LabHost;
    let lbd: Lbd;

    test('lbctl names BIRD when it has a session with the same router', async () => {
      host = lab.host('beside');
      await RoutingDaemon.startBird(
        host,
        `router id ${host.ip};
protocol device { }
protocol bfd { interface "*" { }; }
protocol static { ipv4; route 198.51.100.7/32 blackhole; }
protocol bgp uplink { connect delay time 1; local ${host.ip} as 64512; neighbor ${first.host.ip} as 64513; bfd on;
  ipv4 { import none; export all; }; }`,
      );
      await first.routes.until('198.51.100.7', [host]);
      lbd = await lab.startLbd(host, toml(`address = "${first.host.ip}"`, 'bfd = "300ms"'));
      await net.serve(host);
      const expected = new RegExp(`BIRD .*${host.ip} .*source`);
      await lbd.waitForStatus(({ bgp }) => bgp?.peers.some(({ reason }) => expected.test(reason ?? '')), {
        describe: "BIRD's session as the reason",
      });
    });

    test('lbctl names the port, and BGP continues, when BIRD has the port of BFD', async () => {
      const { bfd } = await waitForPeer(
        host,
        'core',
        (each) => isUp(each) && each.bfd?.problem !== undefined,
      );
      assert.match(bfd?.problem ?? '', /BIRD .*UDP .*3784/);
      await net.learn(host, [core]);
    });

    test('BIRD keeps its session when lbd has one from another source address', async () => {
      await lbd.reload(toml(`address = "${first.host.ip}"\nsource = "${SECOND_SOURCE}"`, 'bfd = "300ms"'));
      await waitForPeer(host, 'gateway', isUp);
      await waitFor(() => first.routes.hops(vipOf(host)).join() === SECOND_SOURCE, {
        describe: 'a route over the other source',
      });
      assert.deepEqual(first.routes.hops('198.51.100.7'), [host.ip]);
    });
  });

  describe('the record of the previous lbd', () => {
    let host: LabHost;
    let service: ServiceManager;

    before(async () => {
      host = lab.host('alone');
      await host.ipBatch([`route replace default via ${second.host.ip}`]);
      service = await ServiceManager.start(lab.lab, host, toml());
      await net.serve(host);
      await net.learn(host, [second, core]);
    });

    /** Kills lbd when the routers have all its routes, and resolves when the next lbd has sent them again. */
    async function kill(routers: readonly Witness[]): Promise<void> {
      const before = await Promise.all(routers.map((router) => router.heardAll(host)));
      await service.restart('kill');
      for (const [index, router] of routers.entries())
        await router.heardAll(host, (before[index]?.sessions ?? 0) + 1);
    }

    /** Waits until the record has the route, all three peers, and this router as the former gateway. */
    async function recordedAsFormer(router: Witness): Promise<void> {
      await waitFor(
        async () => {
          const { formerGateways } = JSON.parse(await waitForRecord(host, [vipOf(host)], 3));
          return formerGateways[0]?.ip === router.host.ip;
        },
        { describe: `${router.host.name} as the former gateway in the record` },
      );
    }

    test('can be truncated: routers keep the routes when lbd is killed', async () => {
      const sinceMs = labTimeMs();
      const text = await waitForRecord(host, [vipOf(host)], 2);
      await host.writeFile(RECORD, text.slice(0, text.length / 2));
      await kill([second, core]);
      for (const { routes } of [second, core])
        assert.deepEqual(routes.lossesSince(vipOf(host), sinceMs), [], service.output);
    });

    test('names a former gateway: it stays a peer when lbd is restarted, and when it is killed', async () => {
      await host.ipBatch([`route replace default via ${first.host.ip}`]);
      await net.learn(host, [first, second, core]);
      const sinceMs = labTimeMs();
      for (const how of ['restart', 'kill'] as const) {
        await recordedAsFormer(second);
        await (how === 'kill' ? kill([first, second, core]) : service.restart());
        await waitFor(async () => (await peersOf(host)).filter(isUp).length === 3, {
          describe: 'sessions with both gateways and the core router',
        });
        const names = (await peersOf(host)).map(({ name }) => name);
        assert.ok(names.includes(`gateway ${second.host.ip}`), `after a ${how}: ${names.join(', ')}`);
      }
      for (const { routes } of [first, second, core])
        assert.deepEqual(routes.lossesSince(vipOf(host), sinceMs), [], service.output);
    });

    test('follows when the gateways swap their roles, although no session changes', async () => {
      for (const [gateway, former] of [
        [second, first],
        [first, second],
        [second, first],
      ] as const) {
        await host.ipBatch([`route replace default via ${gateway.host.ip}`]);
        await waitForPeer(host, `gateway ${former.host.ip}`, isUp);
        await recordedAsFormer(former);
      }
    });

    test('is enough to restart lbd without the API server', async () => {
      const sinceMs = labTimeMs();
      await recordedAsFormer(first);
      const cut = await lab.lab.segment().drop({ from: host, match: 'tcp dport 6443' });
      await service.restart('kill');
      await waitFor(
        async () =>
          (await peersOf(host)).filter((each) => isUp(each) && each.advertised.v4 === 1).length === 3,
        {
          describe: 'the route in all sessions',
        },
      );
      await cut.remove();
      for (const { routes } of [second, core])
        assert.deepEqual(routes.lossesSince(vipOf(host), sinceMs), [], service.output);
      assert.equal((await onLink(host))?.length, 1);
    });
  });

  test('lbd withdraws a route before it removes the VIP, and removes it although a router reads nothing', {
    skip: NO_TCPDUMP,
  }, async () => {
    const host = lab.host('unread');
    const lbd = await lab.startLbd(host, toml(`address = "${second.host.ip}"`));
    await net.serve(host);
    await net.learn(host, [second, core]);
    for (const router of [second, core]) await router.heardAll(host);
    await expectOnLink(host, [`${vipOf(host)}/32`]);
    // The kernel stamps a packet when lbd sends it, however late tcpdump or the router reads it.
    const updates = `dst host ${core.host.ip} and tcp dst port 179 and ip[2:2] > ${KEEPALIVE_PACKET_BYTES}`;
    const capture = await host.spawn(['tcpdump', '-i', 'eth0', '-nl', '-tt', '--immediate-mode', updates]);
    await capture.waitForLine(/listening on/);
    second.pause();
    await lab.lab.api.deleteService(host.name);
    await core.routes.until(vipOf(host), []);
    const { time } = await lbd.waitForLog('virtual.programmed', { removed: 1 });
    const withdrawal = await capture.waitForLine(/BGP/, { stream: 'stdout' });
    assert.ok(
      Number.parseFloat(withdrawal) * 1_000 < Date.parse(String(time)),
      `${withdrawal}, removed at ${time}`,
    );
  });
});
