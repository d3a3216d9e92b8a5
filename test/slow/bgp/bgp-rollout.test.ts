import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { KernelRoutes, PATIENT_HOLD } from '../../support/bgp/bgp-witness.ts';
import { Cluster } from '../../support/cluster.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { birdc, RoutingDaemon } from '../../support/routing.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { sleep, waitFor } from '../../support/wait.ts';

/** Three hosts get their BGP peer from a ConfigMap. h1 is the only route of `LOCAL_VIP`, so h2 goes first. */

const [VIP, LOCAL_VIP] = ['203.0.113.1', '203.0.113.2'];
/** Longer than a host needs to decide that it goes first. */
const QUIET_MS = 5_000;

async function rolloutLab(context: TestContext, routerOptions = '') {
  ServiceManager.build();
  const cluster = await Cluster.start({ hosts: 3, others: ['router'] });
  context.after(() => cluster.close());
  const { lab, hosts } = cluster;
  const router = lab.host('router');
  const routes = await KernelRoutes.watch(router);
  const birdConfig = (routerAsn: number, hostAsn: number) => `router id ${router.ip};
protocol device { }
protocol kernel { merge paths on; ipv4 { import none; export all; }; }
template bgp lbd { local as ${routerAsn}; passive on; ${routerOptions} error wait time 1, 2; ipv4 { import all; export none; }; }
${hosts.map(({ name, ip }) => `protocol bgp ${name} from lbd { neighbor ${ip} as ${hostAsn}; }`).join('\n')}
`;
  const setConfigMap = (routerAsn: number, hostAsn: number, hold = PATIENT_HOLD) => {
    const pools = `[[pool]]\nname = "web"\naddresses = ["${VIP}/32"]\n[[pool]]\nname = "local"\naddresses = ["${LOCAL_VIP}/32"]\n`;
    const bgp = `[bgp]\nasn = ${hostAsn}\n[[bgp.peer]]\naddress = "${router.ip}"\nasn = ${routerAsn}\n${hold}\n`;
    const metadata = { namespace: 'kube-system', name: 'lbd' };
    const stdin = JSON.stringify({
      apiVersion: 'v1',
      kind: 'ConfigMap',
      metadata,
      data: { 'lbd.toml': pools + bgp },
    });
    return lab.kubectl(['apply', '--filename', '-'], { stdin });
  };
  await RoutingDaemon.startBird(router, birdConfig(64513, 64512));
  await setConfigMap(64513, 64512);
  await cluster.createNodes();
  await cluster.setEndpoints('web', hosts);
  await cluster.setEndpoints('local', [lab.host('h1')]);
  const managers = await Promise.all(
    hosts.map((host) => {
      const gossip = `[gossip]\n${cluster.seeds(host)}\ninsecure = true\n${PATIENT_TIMERS}\n`;
      return ServiceManager.start(lab, host, `[kubernetes]\nconfig_map = "kube-system/lbd"\n${gossip}`);
    }),
  );
  await lab.api.createService({ name: 'web', annotations: { 'lbd.io/pool': 'web' } });
  await lab.api.createService({
    name: 'local',
    annotations: { 'lbd.io/pool': 'local' },
    spec: { externalTrafficPolicy: 'Local' },
  });
  const via = (...names: readonly string[]) =>
    routes.until(
      VIP,
      names.map((name) => lab.host(name)),
    );
  const untilStatus = (name: string, matches: (status: StatusDocument) => boolean) =>
    waitFor(
      async () => {
        const command = [...lbdCommand('lbctl', BINARY), 'status', '--json'];
        const { stdout } = await lab.host(name).run(command, { mayFail: true });
        const status: StatusDocument = JSON.parse(stdout);
        return matches(status) || assert.fail(JSON.stringify(status.problems));
      },
      { describe: `the status of ${name}`, everyMs: 500 },
    );
  const settled = async () => {
    await via('h1', 'h2', 'h3');
    for (const { name } of hosts)
      await untilStatus(
        name,
        (status) =>
          status.bgp?.peers[0]?.state === 'established' &&
          !/bgp-change|not known yet/.test(JSON.stringify(status)),
      );
  };
  await settled();
  await routes.until(LOCAL_VIP, [lab.host('h1')]);
  return {
    lab,
    routes,
    via,
    settled,
    setConfigMap,
    lbd: (name: string) => managers.find(({ host }) => host.name === name) ?? assert.fail(),
    reports: (name: string, code: string) =>
      untilStatus(name, ({ problems }) => problems.some((each) => each.code === code)),
    async setRouter(routerAsn: number, hostAsn: number) {
      await router.writeFile('/run/changed.conf', birdConfig(routerAsn, hostAsn));
      await birdc(router, 'configure', '"/run/changed.conf"');
    },
  };
}

test("a wrong ASN costs only one host's routes, through a second edit and restarts without the API server", {
  skip: SKIP,
}, async (context) => {
  const { lab, routes, via, settled, setConfigMap, lbd, reports } = await rolloutLab(context);
  const changeCount = routes.history(VIP).length;
  await setConfigMap(64999, 64512);
  await via('h1', 'h3');
  await reports('h2', 'bgp-change-trial');
  await waitFor(
    async () => {
      const { stdout } = await lab.kubectl([
        '-n',
        'kube-system',
        'get',
        'configmap',
        'lbd-status',
        '-o',
        'json',
      ]);
      return stdout.includes('bgp-change-waiting') && !stdout.includes('config-mismatch');
    },
    { describe: 'the wait in the status ConfigMap', everyMs: 1_000 },
  );
  await setConfigMap(64998, 64997);
  await sleep(QUIET_MS);
  await lab.apiServer.fault('refuseConnections');
  await lbd('h1').restart();
  await lbd('h3').restart('kill');
  await lbd('h2').restart('kill');
  await sleep(QUIET_MS);
  for (const name of ['h1', 'h3']) await reports(name, 'bgp-change-waiting');
  await lab.apiServer.fault('acceptConnections');
  await setConfigMap(64513, 64512);
  await settled();
  for (const hops of routes.history(VIP).slice(changeCount))
    for (const name of ['h1', 'h3']) assert.ok(hops.includes(lab.host(name).ip), `${name} in "${hops}"`);
});

test('a deliberate change of ASN reaches all hosts in either order', { skip: SKIP }, async (context) => {
  const { via, settled, setConfigMap, setRouter } = await rolloutLab(context);
  await setConfigMap(64513, 64600);
  await via('h1', 'h3');
  await setRouter(64513, 64600);
  await settled();

  await setRouter(64601, 64600);
  await via();
  await setConfigMap(64601, 64600);
  await settled();
});

test('the other hosts follow when a change works on the first', { skip: SKIP }, async (context) => {
  const { via, settled, setConfigMap } = await rolloutLab(context);
  await setConfigMap(64999, 64512);
  await via('h1', 'h3');
  await setConfigMap(64513, 64512, 'hold_time = "19s"');
  await settled();
});

test('without graceful restart, all hosts drop stray packets while they apply a new hold time', {
  skip: SKIP,
}, async (context) => {
  const { lab, settled, setConfigMap } = await rolloutLab(context, 'graceful restart off;');
  await setConfigMap(64513, 64512, 'hold_time = "77s"');
  for (const name of ['h1', 'h2', 'h3'])
    await waitFor(
      async () => (await lab.host(name).run(['nft', 'list tables'])).stdout.includes('lbd-migration'),
      {
        describe: `the table on ${name}`,
      },
    );
  await waitFor(
    async () =>
      (await birdc(lab.host('router'), 'show', 'protocols', 'all')).match(/Hold timer:.*\/77/g)?.length === 3,
    { describe: 'the new hold time' },
  );
  await settled();
});

test('without graceful restart, the hosts that wait drop the stray packets of the first host', {
  skip: SKIP,
}, async (context) => {
  const { lab, via, setConfigMap } = await rolloutLab(context, 'graceful restart off;');
  await setConfigMap(64999, 64512);
  await via('h1', 'h3');
  for (const name of ['h1', 'h3'])
    assert.match((await lab.host(name).run(['nft', 'list tables'])).stdout, /lbd-migration/);
});
