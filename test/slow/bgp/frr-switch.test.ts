import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import { switchLab, VIP } from '../../support/bgp/switch-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { birdc, NO_ROUTING, RoutingDaemon, vtysh } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/** The switch from a real FRR with BFD, as in docs/migrating.md. The router is BIRD with one protocol per node. */

const OPTIONS = { skip: SKIP || NO_ROUTING };
type Lab = Awaited<ReturnType<typeof switchLab>>;

async function restartRouter({ router, cluster }: Lab, option = ''): Promise<void> {
  const protocols = cluster.hosts.map(
    ({ name, ip }) =>
      `protocol bgp ${name} { local as 64513; neighbor ${ip} as 64512; bfd on; ${option} ipv4 { import all; export none; }; }`,
  );
  await router.stop();
  await RoutingDaemon.startBird(
    router.host,
    `router id ${router.host.ip};
protocol device { }
protocol kernel { merge paths on; ipv4 { import none; export all; }; }
protocol bfd { interface "*" { interval 2 s; }; }
${protocols.join('\n')}`,
  );
}

async function startBoth(lab: Lab, host: LabHost): Promise<RoutingDaemon> {
  const { router } = lab;
  const neighbour = `neighbor ${router.host.ip}`;
  const config = `router bgp 64512
 no bgp ebgp-requires-policy
 no bgp network import-check
 bgp graceful-restart preserve-fw-state
 ${neighbour} remote-as 64513
 address-family ipv4 unicast
  network ${VIP}/32
`;
  const frr = await RoutingDaemon.startFrr(host, config, ['bfdd', 'bgpd']);
  await waitFor(() => router.routes.hops(VIP).includes(host.ip), {
    describe: `FRR's route via ${host.name}`,
  });
  // FRR 8 recreates an earlier BFD session when BGP connects, which would start BIRD's error delay.
  await vtysh(host, 'configure', 'router bgp 64512', `${neighbour} bfd`);
  await router.untilBfdIsUp(host);
  await lab.startLbd(host, 'bfd = "3s"');
  return frr;
}

async function isLockedOut({ router }: Lab): Promise<boolean> {
  return /Error wait: .*\/60/.test(await birdc(router.host, 'show', 'protocols', 'all'));
}

function untilBfdIsUp({ cluster }: Lab, host: LabHost) {
  return cluster.lbd(host).waitForStatus(({ bgp }) => bgp?.peers[0]?.bfd?.state === 'up', {
    describe: `lbd's BFD on ${host.name}`,
  });
}

test('BIRD by default locks a node out if FRR ends BFD before BGP', OPTIONS, async () => {
  await using lab = await switchLab(1);
  const host = lab.cluster.lab.host('h1');
  await restartRouter(lab);
  await startBoth(lab, host);
  await vtysh(host, 'configure', 'router bgp 64512', `no neighbor ${lab.router.host.ip} bfd`);
  await waitFor(() => isLockedOut(lab), { describe: "BIRD's error delay" });
});

test("with the manual's BIRD option all nodes switch, and BFD starts once FRR is gone", OPTIONS, async () => {
  await using lab = await switchLab(3);
  const { cluster, router } = lab;
  const page = await readFile(new URL('../../../docs/migrating.md', import.meta.url), 'utf8');
  await restartRouter(lab, /error wait time .*?;/.exec(page)?.[0] ?? assert.fail('no BIRD option'));
  const daemons = await Promise.all(cluster.hosts.map((host) => startBoth(lab, host)));
  const { stdout } = await cluster.lbd(cluster.lab.host('h1')).lbctl(['status', '--wait-for-switch']);
  assert.match(stdout, /ready for the switch/);

  // frr-reload.py runs this command when the last BGPPeer is deleted.
  await Promise.all(cluster.hosts.map((host) => vtysh(host, 'configure', 'no router bgp 64512')));
  assert.equal(await isLockedOut(lab), false);
  for (const { problems } of await Promise.all(cluster.hosts.map(lab.untilEstablished)))
    assert.match(problems.find(({ code }) => code === 'bfd-off')?.text ?? '', /3784/);
  await router.routes.until(VIP, cluster.hosts);
  assert.doesNotMatch(await birdc(router.host, 'show', 'bfd', 'sessions'), /Init/);

  const changes = router.routes.history(VIP);
  await Promise.all(daemons.map((frr) => frr.stop()));
  await Promise.all(cluster.hosts.map((host) => untilBfdIsUp(lab, host)));
  assert.deepEqual(router.routes.history(VIP), changes);
});
