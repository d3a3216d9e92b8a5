import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KernelRoutes, ROUTER_SYSCTLS } from '../support/bgp/bgp-witness.ts';
import { Cluster } from '../support/cluster.ts';
import { RoutingDaemon } from '../support/routing.ts';
import { SKIP } from '../support/scenario.ts';

const [PODS, VIP] = ['10.244.1.0/24', '203.0.113.1'];
const PATIENT = { timeoutMs: 45_000 };

for (const kind of ['BIRD with graceful restart on', 'BIRD with graceful restart off', 'FRR'])
  test(`lbd yields its session to a CNI until lbctl reload, when the router is ${kind}`, {
    skip: SKIP,
  }, async (t) => {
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
        protocol bgp { local as 64513; neighbor ${host.ip} as 64512; ${kind.replace('BIRD with ', '')}; ipv4 { import all; export none; }; }`,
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
    const first = await cluster.startLbd(host, { toml });
    await routes.until(VIP, [host]);

    const cni = await RoutingDaemon.startBird(
      host,
      `router id ${host.ip}; protocol device { } protocol static { ipv4; route ${PODS} blackhole; }
      protocol bgp { local as 64512; neighbor ${router.ip} as 64513; graceful restart;
        connect delay time 2; connect retry time 5; error wait time 5, 30; ipv4 { import none; export all; }; }`,
    );
    await untilError(/BIRD has taken the session/);
    await routes.until(PODS, [host]);

    await cni.stop();
    await untilError(/reserved for BIRD/);
    await first.stop('SIGTERM');
    const next = await cluster.startLbd(host, { toml });
    const { bgp } = await untilError(/reserved for BIRD.*"lbctl reload"/);
    assert.deepEqual([bgp?.peers[0]?.sessions, bgp?.peers[0]?.heldBy], [0, undefined]);
    await next.lbctl(['reload']);
    await routes.until(VIP, [host]);
  });
