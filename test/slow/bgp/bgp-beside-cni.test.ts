import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { KernelRoutes, ROUTER_SYSCTLS } from '../../support/bgp/bgp-witness.ts';
import { Cluster } from '../../support/cluster.ts';
import { RoutingDaemon } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const [PODS, VIP] = ['10.244.1.0/24', '203.0.113.1'];
const PATIENT = { timeoutMs: 45_000 };
const SEVERAL_ATTEMPTS_MS = 12_000;
const [GRACEFUL, NOT_GRACEFUL] = ['BIRD with graceful restart on', 'BIRD with graceful restart off'];

async function startLab(t: TestContext, kind: string) {
  const cluster = await Cluster.start({
    hosts: 1,
    others: ['router'],
    hostOptions: { router: { sysctls: ROUTER_SYSCTLS } },
    pool: [`${VIP}/32`],
  });
  t.after(() => cluster.close());
  const [host, router] = [cluster.lab.host('h1'), cluster.lab.host('router')];
  const routes = await KernelRoutes.watch(router);
  if (kind === 'FRR')
    await RoutingDaemon.startFrr(
      router,
      `router bgp 64513\n no bgp ebgp-requires-policy\n neighbor ${host.ip} remote-as 64512\n`,
      ['bgpd'],
    );
  else
    await RoutingDaemon.startBird(
      router,
      `router id ${router.ip}; protocol device { } protocol kernel { ipv4 { export all; }; }
        protocol bgp { local as 64513; neighbor ${host.ip} as 64512; ${kind.replace('BIRD with ', '')}; error wait time 1, 2; ipv4 { import all; export none; }; }`,
    );
  await cluster.createNodes();
  await cluster.setEndpoints('web', [host]);
  await cluster.lab.api.createService({ name: 'web' });
  const toml = `${cluster.toml(host)}\n[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "${router.ip}"\nasn = 64513\nhold_time = "90s"\n`;
  const untilError = (reason: RegExp) =>
    cluster
      .lbd(host)
      .waitForStatus(
        ({ problems }) => problems.some(({ code, text }) => code === 'bgp-session' && reason.test(text)),
        { describe: `the error ${reason}`, ...PATIENT },
      );
  const startCni = (asn = 64512) =>
    RoutingDaemon.startBird(
      host,
      `router id ${host.ip}; protocol device { } protocol static { ipv4; route ${PODS} blackhole; }
      protocol bgp { local as ${asn}; neighbor ${router.ip} as 64513; graceful restart;
        connect delay time 2; connect retry time 5; error wait time 5, 30; ipv4 { import none; export all; }; }`,
    );

  return { host, routes, untilError, startCni, startLbd: () => cluster.startLbd(host, { toml }) };
}

for (const kind of [GRACEFUL, NOT_GRACEFUL, 'FRR'])
  test(`lbd leaves a CNI its session until lbctl reload, when the router is ${kind}`, {
    skip: SKIP,
  }, async (t) => {
    const { host, routes, untilError, startCni, startLbd } = await startLab(t, kind);
    const cni = await startCni();
    await routes.until(PODS, [host]);
    const first = await startLbd();
    await untilError(/BIRD already has a session/);
    await waitFor(() => host.run(['grep', 'BIRD', '/var/lib/lbd/bgp-peers.json']), {
      describe: 'the reservation',
    });

    await cni.stop();
    await untilError(/reserved for BIRD/);
    await first.stop('SIGTERM');
    const next = await startLbd();
    const { bgp } = await untilError(/reserved for BIRD.*"lbctl reload"/);
    assert.deepEqual([bgp?.peers[0]?.sessions, bgp?.peers[0]?.heldBy], [0, undefined]);
    await next.lbctl(['reload']);
    await routes.until(VIP, [host]);
  });

test('lbd leaves a CNI the session that the router has taken from lbd', { skip: SKIP }, async (t) => {
  const { host, routes, untilError, startCni, startLbd } = await startLab(t, GRACEFUL);
  await startLbd();
  await routes.until(VIP, [host]);
  await startCni();
  await untilError(/BIRD has taken the session/);
  await routes.until(PODS, [host]);
});

for (const kind of [GRACEFUL, NOT_GRACEFUL, 'FRR'])
  test(`a refused program gets no session from lbd, and check and doctor name it, when the router is ${kind}`, {
    skip: SKIP,
  }, async (t) => {
    const { host, routes, startCni, startLbd } = await startLab(t, kind);
    const lbd = await startLbd();
    await routes.until(VIP, [host]);
    const leftover = await startCni(65000);
    for (const command of ['check', 'doctor']) {
      const { stdout } = await lbd.lbctl([command], { mayFail: true });
      assert.match(stdout, /BIRD also has this peer/);
    }
    await sleep(SEVERAL_ATTEMPTS_MS);
    assert.doesNotMatch((await host.run(['nft', 'list', 'tables'])).stdout, /lbd-bgp/);
    await leftover.stop();
    await lbd.waitForStatus(({ bgp }) => bgp?.peers[0]?.state === 'established', {
      describe: "lbd's session",
    });
    await routes.until(VIP, [host]);
    // With graceful restart, the router itself closes lbd's session at each attempt.
    if (kind === NOT_GRACEFUL) assert.deepEqual(routes.lossesSince(VIP, 0), []);
  });
