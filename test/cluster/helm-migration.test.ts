import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { parse } from 'toml';
import { isUp } from '../support/bgp/daemon-peers.ts';
import { manualCommands } from '../support/quick-start.ts';
import { expectLearnt, RoutingDaemon } from '../support/routing.ts';
import { PATIENT_TIMERS } from '../support/timers.ts';
import { waitForEqual } from '../support/wait-equal.ts';
import { Administrator } from './support/administrator.ts';
import { forwards } from './support/app.ts';
import { pidsOf } from './support/lbd.ts';
import { birdConfig, createServices, isRouted, RESOURCES, SERVICES } from './support/metallb-site.ts';
import { MetalLbStandIn } from './support/metallb-stand-in.ts';
import type { Node } from './support/node.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { currentRelease } from './support/releases.ts';
import { SKIP_HELM } from './support/requirements.ts';
import { failed, Traffic } from './support/traffic.ts';
import { eventsOfLbd, problemTexts } from './support/warnings.ts';

const MAX_COMMANDS = 8;
const HELD = 2;
const VIPS = [...new Set(SERVICES.flatMap(({ vips }) => vips))];
const LAYER2 = VIPS.filter((vip) => !isRouted(vip));
const ROUTED = VIPS.filter(isRouted);
/** kubeadm's label excludes node1. */
const ROUTES = ['203.0.113.10 via node2 node3', '203.0.113.11 via node2 node3', '203.0.113.12 via node3'];
const TIMERS = `--values <(echo '${JSON.stringify({ config: { gossip: parse(PATIENT_TIMERS) } })}')`;

const FORWARD = manualCommands('migrating.md', 'With Helm').flat();
const BACK = manualCommands('migrating.md', 'Go back').flat();
const STATUS = BACK.find((command) => command.endsWith('lbctl status')) ?? '';
const WAIT = `${STATUS} --wait-for-switch`;
const WAIT_AT = FORWARD.indexOf(WAIT);

type Site = {
  readonly cluster: RealCluster;
  readonly admin: Administrator;
  readonly metalLb: MetalLbStandIn;
  /** The node that MetalLB has elected for each layer 2 VIP. */
  readonly owners: ReadonlyMap<string, Node>;
};

test('the migration with Helm takes at most eight commands, all on a workstation', () => {
  assert.ok(WAIT_AT > 0 && FORWARD.length <= MAX_COMMANDS, FORWARD.join('\n'));
  for (const command of [...FORWARD, ...BACK]) assert.match(command, /^(kubectl|helm|lbctl import) [^;&]*$/);
});

/** On the nodes, this test only inspects. */
test('Helm replaces MetalLB and goes back without losing a layer 2 connection', {
  skip: SKIP_HELM,
}, async (context) => {
  const release = currentRelease();
  const cluster = await RealCluster.boot();
  context.after(() => cluster.close());
  const site = await serveWithMetalLb(cluster);
  await site.admin.push(release);

  for (const [name, action] of [
    ['lbd runs beside MetalLB and is ready for the switch', install],
    ['the switch leaves each VIP on its node', switchOver],
    ['MetalLB serves again after going back', goBack],
    ['lbd runs beside MetalLB a second time', install],
    ['the second switch leaves each VIP on its node', switchOver],
    ['lbd keeps serving when MetalLB is uninstalled', uninstallMetalLb],
  ] as const)
    await context.test(name, (step) => underLoad(step, site, action));
});

async function serveWithMetalLb(cluster: RealCluster): Promise<Site> {
  await cluster.kubeadm({ proxyMode: 'iptables', isDualStack: true });
  await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
  await RoutingDaemon.startBird(cluster.router, birdConfig(cluster));
  // With a covering route, the router sends no ICMP error while it has no route to a VIP.
  await cluster.router.ipBatch(['route add blackhole 203.0.113.0/24']);
  const admin = await Administrator.of(cluster);
  const metalLb = await MetalLbStandIn.install(cluster, admin);
  await cluster.apply(...RESOURCES);
  await createServices(cluster);
  for (const service of SERVICES)
    await metalLb.allocate(service, service.vips.some(isRouted) ? 'routed' : 'lan');
  for (const vip of VIPS) await forwards(cluster.nodes, vip);
  const owners = new Map<string, Node>();
  for (const vip of LAYER2)
    owners.set(vip, cluster.node(await until(`a speaker for ${vip}`, async () => metalLb.ownerOf(vip))));
  const site = { cluster, admin, metalLb, owners };
  await assertServed(site);
  return site;
}

async function install(site: Site): Promise<void> {
  const { admin, owners } = site;
  await admin.type(
    FORWARD.slice(0, WAIT_AT).map((command) => command.replace(/^helm install .*/, `$& ${TIMERS}`)),
  );
  const status = await admin.type([WAIT]);
  assert.match(status, /ready for the switch/);
  for (const [vip, { name }] of owners) {
    // A reason that several VIPs share is printed once, as a footnote.
    assert.match(status, new RegExp(`${vip}\\b.* ${name} `));
    assert.match(status, new RegExp(`served by lbd beside MetalLB on ${name}`));
  }
  await assertNoProblems(site);
}

async function switchOver(site: Site): Promise<void> {
  const { cluster, admin, owners } = site;
  await admin.type(FORWARD.slice(WAIT_AT + 1, -1));
  await awaitOutput(admin, STATUS, /^(?!.*running beside MetalLB)/s);
  for (const [vip, { name }] of owners) assert.equal((await cluster.ownerOf(vip)).name, name, vip);
  for (const node of cluster.others(cluster.first))
    await until(`the BGP session of lbd on ${node.name}`, async () =>
      (await node.status()).bgp?.peers.some(isUp),
    );
  await assertNoProblems(site);
}

async function goBack({ cluster, admin }: Site): Promise<void> {
  for (const command of BACK)
    await (command === STATUS ? awaitOutput(admin, STATUS, /running beside MetalLB/) : admin.type([command]));
  await waitForEqual(() => pidsOf(cluster.nodes), [0, 0, 0], 'lbd to stop on all nodes');
  for (const node of cluster.nodes)
    for (const vip of VIPS) assert.equal(await node.has(vip), false, `${vip} is left on ${node.name}`);
}

async function uninstallMetalLb(site: Site): Promise<void> {
  await site.admin.type(FORWARD.slice(-1));
  await waitForEqual(() => site.metalLb.runningSpeakers, 0, 'the speakers to exit');
  await assertNoProblems(site);
}

/** Repeats a command until its output matches, as the page tells its reader to. */
function awaitOutput(admin: Administrator, command: string, pattern: RegExp): Promise<string> {
  return until(`"${command}" to print ${pattern}`, async () => {
    const printed = await admin.type([command]);
    assert.match(printed, pattern);
    return printed;
  });
}

/** Routed connections only give a figure, because the gap between two BGP sessions depends on the machine's speed. */
async function underLoad(
  step: TestContext,
  site: Site,
  action: (site: Site) => Promise<void>,
): Promise<void> {
  using layer2 = await Traffic.start(site.cluster.client, LAYER2, HELD);
  using routed = await Traffic.start(site.cluster.remote, ROUTED, HELD);
  await action(site);
  await assertServed(site);
  const { opened, held } = await routed.stop();
  step.diagnostic(
    `routed: ${failed(opened).length} of ${opened.length} new and ${failed(held).length} of ${held.length} long connections failed`,
  );
  await layer2.assertNoFailure(step);
}

/** Each Service must have its first VIPs, and the router must reach them through the same nodes as at the start. */
async function assertServed({ cluster, owners }: Site): Promise<void> {
  const { router, nodes } = cluster;
  const names = SERVICES.map(({ name }) => name).join(' ');
  const listed = await cluster.kubectl(
    `get services ${names} -o 'jsonpath={.items[*].status.loadBalancer.ingress[*].ip}'`,
  );
  assert.deepEqual(
    listed.split(' '),
    SERVICES.flatMap(({ vips }) => vips),
  );
  await expectLearnt(
    router,
    nodes.map(({ host }) => host),
    ROUTES,
  );
  // A client with a cached MAC reaches a VIP even if no node answers ARP or NDP for it.
  await router.ipBatch(LAYER2.map((vip) => `neighbour flush to ${vip}`));
  await router.run([
    'curl',
    '-sSf',
    '--fail-early',
    ...VIPS.map((vip) => `http://${vip.includes(':') ? `[${vip}]` : vip}/`),
  ]);
  const { stdout } = await router.run(['ip', 'neighbour']);
  for (const [vip, { host }] of owners)
    assert.match(stdout, new RegExp(`^${vip} .* ${host.nic('eth0').mac} `, 'm'));
}

async function assertNoProblems({ cluster, admin }: Site): Promise<void> {
  for (const node of cluster.nodes)
    await waitForEqual(
      async () => ({
        problems: problemTexts((await node.status()).problems),
        isInstallerReady: (await admin.installerOn(node)).readyMs !== undefined,
      }),
      { problems: [], isInstallerReady: true },
      `a healthy lbd on ${node.name}`,
    );
  await waitForEqual(
    async () => {
      const status = await admin.status();
      return problemTexts([status, ...status.hosts].flatMap(({ problems }) => problems));
    },
    [],
    'no problem in the status ConfigMap',
  );
  const warnings = (await eventsOfLbd(cluster)).filter(({ type }) => type === 'Warning');
  assert.deepEqual(
    warnings.map(({ reason, message }) => `${reason}: ${message}`),
    [],
  );
}
