import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { GRACEFUL_SHUTDOWN, MULTI_EXIT_DISC } from '../../../../src/bgp/constants.ts';
import {
  formatRestartState,
  NO_RESTART_STATE,
  type PeerRestartState,
} from '../../../../src/bgp/restart-state.ts';
import { toBgp } from '../../../../src/config/config.ts';
import { bgpSchema } from '../../../../src/config/schema/bgp-schema.ts';
import type { BgpConfig } from '../../../../src/config/types.ts';
import { BgpController } from '../../../../src/daemon/controllers/bgp-controller.ts';
import type { PlannedVip, VipPlan } from '../../../../src/daemon/plan/vip-plan.ts';
import type { KernelAddress } from '../../../../src/iface/types.ts';
import type { Service, ServiceKey } from '../../../../src/kube/types.ts';
import { FAMILY_BITS, familyOf, type Ip, ipFromNumber } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { OneRouter } from '../../../support/bgp/one-router.ts';
import { waitFor } from '../../../support/wait.ts';
import { PLAIN } from '../../bgp/support.ts';
import { buildConfig } from '../../builders/config.ts';
import { buildVipPlan } from '../../builders/vip-plan.ts';
import { prefix } from '../../iface/routed-kernel.ts';
import { service } from '../../ipam/fixtures.ts';
import { stopClocks } from '../../stop-clocks.ts';

const IP = '203.0.113.9' as Ip;
const LOOPBACK = '127.0.0.1' as Ip;
const WITHDRAWAL_LIMIT_MS = 1_000;
/** How long a drained host still serves. */
const LEAVING_MS = 5_000;
/** The path attribute (RFC 1997). */
const COMMUNITIES = 8;
/** IPv6 host routes of 340 kB. The buffers of lbd and of `OneRouter` have room for less than half of them. */
const MORE_THAN_BUFFERS_TAKE = 20_000;

function configOf(...ports: readonly number[]): BgpConfig {
  const peer = ports.map((port) => ({ name: `to-${port}`, address: LOOPBACK, port }));
  const advertise = [{ local: true }];
  return toBgp(bgpSchema().parse({ asn: 64_512, router_id: '10.0.0.9', peer, advertise }));
}

function planned(ip: Ip, change: Partial<PlannedVip> = {}): PlannedVip {
  const route = { network: ip, length: FAMILY_BITS[familyOf(ip)] };
  const services = ['default/web'];
  return { ip, services, kind: 'virtual', route, placement: 'here', reason: undefined, ...change };
}

function planOf(addresses: readonly PlannedVip[], change: Partial<VipPlan> = {}): VipPlan {
  return { ...buildVipPlan(), addresses, ...change };
}

/** The service on a host with one address in its kernel, and the BGP sessions that an earlier lbd left. */
function setUp(
  t: TestContext,
  bgp: BgpConfig,
  peers: readonly PeerRestartState[] | 'damaged' = [],
  directory = mkdtempSync(join(tmpdir(), 'lbd-bgp-')),
) {
  if (peers.length > 0)
    writeFileSync(
      join(directory, 'bgp.json'),
      peers === 'damaged' ? '{' : formatRestartState({ ...NO_RESTART_STATE, peers }),
    );
  const web = service('web');
  const held = new Set<Ip>([IP]);
  const delayed = new Set<Ip>();
  const shown = { hasEndpoints: true, endpoints: 1, removable: 0, onUpdate: () => {} };
  const bgpService = new BgpController({
    config: buildConfig({ bgp }),
    store: { descriptors: new Map(), keep: () => true, drop() {} },
    environment: { RUNTIME_DIRECTORY: directory },
    host: () => ({
      name: 'h1',
      gateways: [],
      nics: ['lo'],
      addresses: [LOOPBACK, '::1' as Ip].map((ip) => ({ ip, nic: 'lo' })),
      subnets: [prefix('127.0.0.0/8')],
      primaryIp: undefined,
      routers: new Map(),
    }),
    labels: () => undefined,
    links: () => [],
    nicsWithCarrier: () => ['lo'],
    ifIndexOf: () => 1,
    heldVips: () => new Set(held),
    isOwnVip: () => true,
    heldRoutedVips: () => held,
    holdsRoute: (ip) => delayed.has(ip),
    poolOf: () => 'public',
    services: () => {
      shown.onUpdate();
      return new Map<ServiceKey, Service>([[web.key, web]]);
    },
    endpointsOf: () => (shown.hasEndpoints ? () => ({ here: 0, anywhere: shown.endpoints }) : undefined),
    readPassword: () => new Uint8Array(0),
    logger: SILENT_LOGGER,
    onRemovable: () => {
      shown.removable += 1;
    },
  });
  t.after(async () => {
    bgpService.end('the test is over');
    await bgpService.close();
    rmSync(directory, { recursive: true, force: true });
  });
  return { service: bgpService, shown, held, delayed, directory };
}

async function routerOf(t: TestContext): Promise<OneRouter> {
  const router = await OneRouter.listen(64_513);
  t.after(() => router.close());
  return router;
}

test('mayRemove() is true once the VIP’s route is withdrawn, and at once when no router has the route', async (t) => {
  const router = await routerOf(t);
  const { service: bgp, shown } = setUp(t, configOf(router.port));
  bgp.start();
  assert.ok(bgp.mayRemove(IP), 'no router was told yet');
  bgp.apply(planOf([planned(IP)]));
  await router.has(['203.0.113.9/32']);
  assert.ok(!bgp.mayRemove(IP));
  bgp.apply(planOf([]));
  await router.has([]);
  await waitFor(() => bgp.mayRemove(IP), { describe: 'the address to be free to go' });
  assert.ok(shown.removable > 0);
});

test('a route waits while a feature holds it', async (t) => {
  const router = await routerOf(t);
  const { service: bgp, held, delayed } = setUp(t, configOf(router.port));
  const vips = [...held.add('203.0.113.8' as Ip)].map((ip) => planned(ip));
  delayed.add(IP);
  bgp.start();
  bgp.apply(planOf(vips));
  await router.has(['203.0.113.8/32']);
  delayed.clear();
  bgp.apply(planOf(vips));
  await router.has(['203.0.113.8/32', '203.0.113.9/32']);
});

test('a router that reads nothing delays the removal of a VIP by a second, and keeps its session', async (t) => {
  const router = await routerOf(t);
  const config = configOf(router.port);
  const peers = config.peers.map((peer) => ({ ...peer, holdTimeMs: 90_000 }));
  const { service: bgp, held } = setUp(t, { ...config, peers });
  bgp.start();
  bgp.apply(planOf([planned(IP)]));
  await router.has(['203.0.113.9/32']);
  router.stopReading();
  for (let index = 1; index <= MORE_THAN_BUFFERS_TAKE; index++) held.add(ipFromNumber('v6', BigInt(index)));
  bgp.apply(planOf([...held].map((ip) => planned(ip))));
  let told = 0;
  await waitFor(
    () => {
      const before = told;
      told = bgp.peers()[0]?.advertised.v6 ?? 0;
      return told > 0 && told === before;
    },
    { describe: 'the connection to take no more' },
  );
  assert.ok(told < MORE_THAN_BUFFERS_TAKE, 'the connection took everything');

  const fromMs = performance.now();
  bgp.apply(planOf([]));
  await waitFor(() => bgp.mayRemove(IP), {
    describe: 'the address to be free to go',
  });
  const waitedMs = performance.now() - fromMs;
  assert.ok(waitedMs >= WITHDRAWAL_LIMIT_MS, `${waitedMs} ms`);
  assert.equal(bgp.peers()[0]?.state, 'established');
});

test('the route of a layer 2 VIP is withdrawn in the event loop turn in which its Service is deleted', async (t) => {
  stopClocks(t, 'boot', 'cpu');
  const router = await routerOf(t);
  const { service: bgp } = setUp(t, configOf(router.port));
  bgp.start();
  bgp.apply(planOf([planned(IP, { kind: 'local' })]));
  await router.has(['203.0.113.9/32']);
  // The part that removes the address gets this plan next, in the same turn of the event loop.
  bgp.apply(planOf([]));
  assert.equal(bgp.peers()[0]?.advertised.v4, 0);
  await router.has([]);
});

test('the route of a new VIP is advertised in the event loop turn in which the kernel reports the VIP', async (t) => {
  stopClocks(t, 'boot', 'cpu');
  const router = await routerOf(t);
  const { service: bgp, held } = setUp(t, configOf(router.port));
  const added = '203.0.113.10' as Ip;
  bgp.start();
  bgp.apply(planOf([planned(IP), planned(added)]));
  await router.has(['203.0.113.9/32']);
  held.add(added);
  const present = [{ ip: added } as KernelAddress];
  const links = { present: [], gone: [] };
  bgp.kernelChanged({ links, addresses: { present, gone: [] }, routesChanged: false });
  assert.equal(bgp.peers()[0]?.advertised.v4, 2);
  await router.has(['203.0.113.10/32', '203.0.113.9/32']);
});

test('after a restart without the API server, a new router gets the routes and a router that had them keeps them', async (t) => {
  const [known, fresh] = [await routerOf(t), await routerOf(t)];
  const config = configOf(known.port, fresh.port);
  const first = setUp(t, config);
  first.service.start();
  first.service.apply(planOf([planned(IP)]));
  await Promise.all([known, fresh].map((router) => router.has(['203.0.113.9/32'])));
  const own = {
    asn: 64_512,
    routerId: '10.0.0.9',
    holdTimeMs: 9_000,
    restartTimeMs: 9_000,
    hostName: 'h1',
    hasRestarted: false,
    keptForwarding: false,
  };
  const peer = {
    asn: 64_513,
    routerId: '10.0.0.1',
    holdTimeMs: 9_000,
    families: ['v4'],
    isFourByteAsn: true,
    hasExtendedNextHop: false,
    canRefresh: true,
    restartTimeMs: undefined,
  };
  const key = [`${LOOPBACK}  ${known.port} `, 64_512, '10.0.0.9', 9_000, '', false].join(' ');
  const told = [{ prefix: prefix('203.0.113.9/32'), attributes: PLAIN }];
  const remains = {
    key,
    own,
    peer,
    upMs: 1,
    unfinished: new Uint8Array(0),
    told,
  } as unknown as PeerRestartState;
  first.service.end('killed');
  await Promise.all([known, fresh].map((router) => router.has([])));

  const { service: bgp, shown } = setUp(t, config, [remains]);
  shown.hasEndpoints = false;
  bgp.start();
  // This plan comes from the cache, which lacks the Service. That does not prove that the Service was deleted.
  bgp.apply(planOf([], { areServicesListed: false }));
  await known.has(['203.0.113.9/32']);
  assert.ok(!bgp.mayRemove(IP), 'the router still has it');
  bgp.apply(planOf([planned(IP)], { areServicesListed: false }));
  await fresh.has(['203.0.113.9/32']);
  assert.equal(
    runAllSteps(
      bgp.document(
        () => '',
        () => undefined,
      ),
    )?.routes.length,
    1,
  );
  // The endpoints come between the two steps of a plan, and the Service has none.
  const plans = [planOf([planned(IP)]), planOf([planned(IP)])];
  for (const plan of plans) runAllSteps(bgp.prepare(plan));
  Object.assign(shown, { hasEndpoints: true, endpoints: 0 });
  for (const plan of plans) bgp.apply(plan);
  await Promise.all([known, fresh].map((router) => router.has([])));
});

test('with a damaged state file, routers get nothing until the endpoints are known, or for five seconds', async (t) => {
  const clock = stopClocks(t, 'boot', 'cpu');
  const start = async () => {
    const router = await routerOf(t);
    const { service: bgp, shown } = setUp(t, configOf(router.port), 'damaged');
    bgp.start();
    await waitFor(() => bgp.peers()[0]?.state === 'established', { describe: 'the session' });
    bgp.apply(planOf([planned(IP)], { endpointsSynced: false }));
    assert.deepEqual([bgp.peers()[0]?.advertised.v4, bgp.mayRemove(IP)], [0, false]);
    return { bgp, shown };
  };
  const [{ bgp: informed, shown }, { bgp: uninformed }] = await Promise.all([start(), start()]);
  const before = shown.removable;
  informed.apply(planOf([planned(IP)]));
  assert.equal(informed.peers()[0]?.advertised.v4, 1);
  assert.ok(shown.removable > before, 'addresses that waited may go now');
  assert.equal(uninformed.peers()[0]?.advertised.v4, 0);
  clock.advance(5_000);
  await waitFor(() => uninformed.peers()[0]?.advertised.v4 === 1, { describe: 'the route' });
});

test('a restart during the wait after a damaged state file waits again, and one after the wait does not', async (t) => {
  // No wait ends by itself.
  stopClocks(t, 'boot', 'cpu');
  const router = await routerOf(t);
  const config = configOf(router.port);
  const first = setUp(t, config, 'damaged');
  const established = (bgp: BgpController) => {
    bgp.start();
    return waitFor(() => bgp.peers()[0]?.state === 'established', { describe: 'the session' });
  };
  const restart = async (before: BgpController) => {
    await before.handOver();
    const { service: bgp } = setUp(t, config, [], first.directory);
    await established(bgp);
    return bgp;
  };
  await established(first.service);
  const second = await restart(first.service);
  // Any UPDATE would come with End-of-RIB.
  second.apply(planOf([planned(IP)], { areServicesListed: false }));
  assert.deepEqual([second.peers()[0]?.advertised.v4, second.mayRemove(IP)], [0, false]);
  second.apply(planOf([planned(IP)]));
  await router.has(['203.0.113.9/32']);
  const third = await restart(second);
  third.apply(planOf([planned(IP)], { areServicesListed: false }));
  await waitFor(() => third.peers()[0]?.advertised.v4 === 1, { describe: 'the route' });
});

test('a reload that removes [bgp] closes the sessions, and one that adds it again opens new ones', async (t) => {
  const router = await routerOf(t);
  const config = configOf(router.port);
  const { service: bgp } = setUp(t, config);
  bgp.start();
  bgp.apply(planOf([planned(IP)]));
  await router.has(['203.0.113.9/32']);
  bgp.reconfigure(buildConfig({ bgp: undefined }));
  await router.has([]);
  assert.ok(bgp.mayRemove(IP));
  assert.equal(
    runAllSteps(
      bgp.document(
        () => '',
        () => undefined,
      ),
    ),
    undefined,
  );
  bgp.reconfigure(buildConfig({ bgp: config }));
  await router.has(['203.0.113.9/32']);
});

test('a stopped controller opens no session, whatever plan or configuration it gets', async (t) => {
  const router = await routerOf(t);
  const { service: bgp } = setUp(t, configOf(router.port));
  bgp.start();
  bgp.apply(planOf([planned(IP)]));
  await router.has(['203.0.113.9/32']);
  bgp.end('lbd stops');
  await router.has([]);
  bgp.apply(planOf([planned(IP)]));
  bgp.reconfigure(buildConfig({ bgp: configOf(router.port) }));
  assert.deepEqual(bgp.peers(), []);
});

test('a drained host stops serving even if its deadline passes during an update, and asks routers to avoid its remaining routes', async (t) => {
  const clock = stopClocks(t, 'boot', 'cpu');
  const router = await routerOf(t);
  const { service: bgp, shown, held } = setUp(t, configOf(router.port));
  const staying = '203.0.113.8' as Ip;
  held.add(staying);
  bgp.start();
  bgp.apply(planOf([planned(IP), planned(staying)]));
  await router.has(['203.0.113.8/32', '203.0.113.9/32']);
  const communities = () => router.routes().get('203.0.113.8/32')?.attributes.get(COMMUNITIES);
  assert.equal(communities(), undefined);
  const leaving = planned(IP, { placement: 'elsewhere', isDrained: true });
  const drained = planOf([leaving, planned(staying)], { isDrained: true });
  bgp.apply(drained);
  clock.advance(LEAVING_MS - 100);
  bgp.apply(drained);
  assert.ok(!bgp.mayRemove(IP), 'it still serves');
  shown.onUpdate = () => clock.advance(200);
  bgp.apply(drained);
  shown.onUpdate = () => {};
  // lbd sends announcements before withdrawals, so the router has the last attributes by now.
  await router.has(['203.0.113.8/32']);
  assert.equal(communities(), GRACEFUL_SHUTDOWN.toString(16), 'for as long as the drain lasts');
  assert.equal(router.routes().get('203.0.113.8/32')?.attributes.get(MULTI_EXIT_DISC), 'fffffffe');
});
