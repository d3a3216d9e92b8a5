/**
 * The Service probe raises no false alarm. Each lab ends with a VIP that really is broken. Once lbd has warned about that one, the
 * harmless situations have lasted long enough for a warning too.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PATIENCE_MS } from '../../../src/features/service-probe/checks.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import { doctor } from '../../support/doctor-lab.ts';
import { missingPrograms } from '../../support/kubernetes-programs.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import {
  breakVip,
  inPod,
  knock,
  type Pod,
  podIps,
  probe,
  serve,
  setPods,
  startNodes,
  untilAnswered,
  waitForWarning,
  warnedVips,
} from '../../support/probe-lab.ts';
import { releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { VipNetworkLab } from '../../support/vip-network-lab.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const POOL = ['10.77.0.200-10.77.0.230', 'fd77::200-fd77::230'];
const NO_KUBERNETES = SKIP || missingPrograms('kube-apiserver', 'etcd', 'kube-proxy');
const LOCAL = { externalTrafficPolicy: 'Local' };
const [DEAD, OVERLOADED, GUARDED, FIRST_ROLLING] = [3, 4, 5, 10];

/** Breaks the VIP on its owner, and waits for the warning. No other VIP may have had one. */
async function assertOnlyWarning(cluster: Cluster, name: string, vip: string, hosts = cluster.hosts) {
  const owner = await cluster.ownerOf(vip);
  await breakVip(owner, vip);
  await setPods(cluster, name, [{ host: owner }]);
  await waitForWarning(cluster, { address: vip, host: owner.name }, hosts);
  assert.deepEqual(warnedVips(cluster), [vip]);
}

async function changePod(verb: 'add' | 'del', pod: Pod): Promise<void> {
  const [v4, v6] = podIps(pod);
  const stdin = `addr ${verb} ${v4}/32 dev eth0\naddr ${verb} ${v6}/128 dev eth0${verb === 'add' ? ' nodad' : ''}\n`;
  await pod.host.run([...inPod(pod.host), 'ip', '-batch', '-'], { stdin });
}

/** Gives the host a pod that drops most SYNs, and one whose NetworkPolicy admits only clients and its own node. */
async function addUnwellPods(cluster: Cluster, host: LabHost): Promise<void> {
  for (const number of [OVERLOADED, GUARDED]) await changePod('add', { host, number });
  const rules = ['ip', 'ip6'].flatMap((family, index) => {
    const nodes = cluster.others(host).map(({ ip, ip6 }) => [ip, ip6][index]);
    return [
      `${family} daddr ${podIps({ host, number: OVERLOADED })[index]} tcp flags syn numgen random mod 10 != 0 drop`,
      `${family} daddr ${podIps({ host, number: GUARDED })[index]} ${family} saddr { ${nodes} } drop`,
    ];
  });
  const stdin = `table inet unwell { chain input { type filter hook input priority 0\n${rules.join('\n')}\n}; }`;
  await host.run([...inPod(host), 'nft', '-f', '-'], { stdin });
}

/** Replaces the only pod of `rolling` again and again, without a grace period. */
async function roll(cluster: Cluster, signal: AbortSignal): Promise<void> {
  const podAt = (turn: number) => ({
    host: cluster.hosts[turn % cluster.hosts.length] ?? assert.fail(),
    number: FIRST_ROLLING + (turn % 200),
  });
  await changePod('add', podAt(0));
  for (let turn = 1; !signal.aborted; turn++) {
    await changePod('add', podAt(turn));
    await setPods(cluster, 'rolling', [podAt(turn)]);
    await changePod('del', podAt(turn - 1));
    await sleep(1_500);
  }
}

for (const [mode, hostCount] of [
  ['iptables', 3],
  ['nftables', 2],
] as const)
  test(`no false alarm with ${hostCount} hosts and kube-proxy in mode ${mode}`, {
    skip: NO_KUBERNETES,
  }, async (t) => {
    const cluster = await Cluster.start({
      hosts: hostCount,
      pool: POOL,
      toml: '[egress]\n',
      apiServer: { isReal: true },
      prepareHost: async (host) => void (await host.run(['sysctl', '-q', 'net.ipv4.conf.all.rp_filter=1'])),
    });
    const rolling = new AbortController();
    let updates = Promise.resolve();
    t.after(async () => {
      rolling.abort();
      await updates.finally(() => cluster.close());
    });
    const { hosts } = cluster;
    const [h1, h2] = hosts as [LabHost, LabHost];
    const { proxies } = await Nodes.start(hosts, mode);
    await cluster.setReady(hosts, true);
    for (const host of hosts) await addUnwellPods(cluster, host);
    await cluster.startAll();
    const pods = (number: number) => hosts.map((host) => ({ host, number }));
    const key = { 'lbd.io/sharing-key': 'k' };
    const healthy = [
      await serve(cluster, { name: 'web' }),
      await serve(cluster, { name: 'local', spec: LOCAL }),
      await serve(cluster, { name: 'shared-local', annotations: key, spec: LOCAL }),
      await serve(cluster, { name: 'shared', annotations: key, spec: { ports: [{ port: 81 }] } }),
      await serve(cluster, { name: 'active-active', annotations: { 'lbd.io/spread': 'true' } }),
      await serve(cluster, { name: 'egress', annotations: { 'lbd.io/egress': 'true' } }),
      await serve(cluster, {
        name: 'ranges',
        spec: { loadBalancerSourceRanges: ['10.77.0.0/24', 'fd77::/64'] },
      }),
    ];
    await untilAnswered(cluster, [...new Set(healthy.flat())]);
    const [web = ''] = healthy[0] ?? [];
    const connections = await LongConnections.open(cluster.client, healthy[0] ?? [], 10);

    const rolled = await serve(cluster, { name: 'rolling' }, []);
    updates = roll(cluster, rolling.signal);
    const halfDead = [...pods(2), ...pods(DEAD)];
    const unwell = [
      await serve(cluster, { name: 'dead' }, pods(DEAD)),
      await serve(cluster, { name: 'half-dead' }, halfDead),
      await serve(cluster, { name: 'overloaded' }, pods(OVERLOADED)),
      await serve(cluster, { name: 'policy', spec: LOCAL }, pods(GUARDED)),
      await serve(cluster, { name: 'sticky', spec: { sessionAffinity: 'ClientIP' } }, halfDead),
      await serve(cluster, {
        name: 'closed',
        spec: { loadBalancerSourceRanges: ['192.0.2.0/24', '2001:db8::/32'] },
      }),
    ];
    await using _clients = await knock(cluster.client, [...rolled, ...unwell.flat()]);
    for (const host of [h1, h2]) {
      await cluster.drain(host);
      await cluster.undrain(host);
    }
    await untilAnswered(cluster, healthy[0] ?? []);
    await connections.closeAndAssert();
    for (const name of ['policy', 'closed'])
      assert.doesNotMatch(await doctor(h1, [`default/${name}`]), /^ERROR/m);

    const owner = await cluster.ownerOf(web);
    await proxies.kill(owner);
    await using _late = await knock(cluster.client, await serve(cluster, { name: 'late' }));
    // Without kube-proxy, `rolling` is really dead on this host. After the whole patience, a warning would be right.
    await sleep(PATIENCE_MS / 2);
    await proxies.start(owner, mode);
    await assertOnlyWarning(cluster, 'web', web);
  });

for (const wire of ['shared', 'separate'] as const)
  test(`no false alarm on a VIP network whose wire is ${wire}`, { skip: SKIP }, async () => {
    await using lab = await VipNetworkLab.start({ hosts: 3, wire, pool: POOL });
    const { cluster } = lab;
    const nodes = await startNodes(cluster);
    await cluster.startAll();
    const inDmz = await serve(cluster, { name: 'dmz', annotations: { 'lbd.io/pool': 'dmz' } });
    const ordinary = await serve(cluster, { name: 'web', annotations: { 'lbd.io/pool': 'default' } });
    await nodes.serve(Object.fromEntries([...inDmz, ...ordinary].map((ip) => [ip, 'Cluster'])));
    for (const ip of inDmz) await lab.answer(ip);
    await untilAnswered(cluster, wire === 'shared' ? [...inDmz, ...ordinary] : ordinary);
    for (const host of cluster.hosts)
      assert.doesNotMatch(await doctor(host, ['default/dmz']), /^(ERROR|WARNING).*probe/m);
    if (wire === 'shared') return await assertOnlyWarning(cluster, 'dmz', inDmz[1] ?? '');
    const rows = await probe(await cluster.ownerOf(inDmz[0] ?? ''), inDmz[0] ?? '');
    assert.ok(
      Object.values(rows).every((row) => /no addresses|no other host/.test(row)),
      JSON.stringify(rows),
    );
    await assertOnlyWarning(cluster, 'web', ordinary[1] ?? '');
  });

test('doctor probes a routed VIP through each host that serves it', { skip: SKIP }, async (t) => {
  const cluster = await Cluster.start({ hosts: 3, pool: ['10.55.0.1-10.55.0.9', 'fd55::1-fd55::9'] });
  t.after(() => cluster.close());
  const [h1, h2] = cluster.hosts as [LabHost, LabHost];
  const nodes = await startNodes(cluster);
  await cluster.startAll();
  const vips = await serve(cluster, { name: 'web' });
  await nodes.serve(Object.fromEntries(vips.map((ip) => [ip, 'Cluster'])));
  await untilAnswered(cluster, vips);
  await breakVip(h2, vips[0] ?? '');
  assert.match(await doctor(h1, ['default/web']), /^ERROR +Traffic .* fails through h2, /m);
});

test('a host without rules gets no credit for the answers of the owner', { skip: SKIP }, async (t) => {
  const cluster = await Cluster.start({ hosts: 3, pool: POOL });
  t.after(() => cluster.close());
  const nodes = await startNodes(cluster);
  await cluster.startAll();
  const [vip = ''] = await serve(cluster, { name: 'web' });
  await nodes.serve({ [vip]: 'Cluster' });
  await untilAnswered(cluster, [vip]);
  const owner = await cluster.ownerOf(vip);
  const [from, flushed] = cluster.others(owner) as [LabHost, LabHost];
  await flushed.run(['nft', 'flush chain ip kube-proxy service-0']);
  const expected = new RegExp(`through ${flushed.name} +0 of 32 .*routes probes on to ${owner.name}`);
  assert.match(await doctor(from, ['default/web']), expected);
});

test('a host with the last release sends probes for a newer one, and takes its broken VIP', {
  skip: SKIP,
}, async (t) => {
  const binary = releasedBinary();
  const cluster = await Cluster.start({ hosts: 2, pool: POOL });
  t.after(() => cluster.close());
  const [h1, h2] = cluster.hosts as [LabHost, LabHost];
  const nodes = await startNodes(cluster);
  await cluster.startLbd(h1);
  const vips = await serve(cluster, { name: 'web' });
  const [vip = ''] = vips;
  await nodes.serve(Object.fromEntries(vips.map((ip) => [ip, 'Cluster'])));
  await waitFor(async () => (await cluster.ownerOf(vip)) === h1, { describe: 'the VIP on h1' });
  const old = await cluster.startLbd(h2, { binary });
  await cluster.joined();
  await assertOnlyWarning(cluster, 'web', vip, [h1]);
  await waitFor(async () => (await cluster.ownerOf(vip)) === h2, { describe: 'the VIP on h2' });
  assert.ok(!old.logs.some(({ event }) => event === 'gossip.packet.refused'));
});
