import assert from 'node:assert/strict';
import { after, before, describe, type TestContext, test } from 'node:test';
import type { LabHost } from '../support/lab/lab-host.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { FAST, selectingPool, ZONE } from '../support/selector-lab.ts';
import { PATIENT_TIMERS } from '../support/timers.ts';
import { sleep } from '../support/wait.ts';
import { type AppOptions, deploy } from './support/app.ts';
import { startRouter } from './support/bgp.ts';
import {
  configure,
  installPackage,
  inviteOthers,
  joined,
  settledOwner,
  uploadPackage,
} from './support/lbd.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { type Connection, distinct, failed, Traffic } from './support/traffic.ts';

const HELD = 10;
const UDP_FLOWS = 7;
const FREEZE_MS = 500;
/** lbd probes a silent host for this long. */
const SURVIVED_MS = 700;
const SELECTING_POOLS = [
  selectingPool('dmz', '10.0.0.224/30'),
  `${selectingPool('dmz-spread', '10.0.0.228/30')}spread = true\n`,
  selectingPool('dmz-routed', '198.51.100.16/28'),
].join('');

/** A connection that is open while the router changes its next hop is reset. Returns the other failures. */
function withoutResets(lost: readonly Connection[]): readonly Connection[] {
  return lost.filter(({ error = '' }) => !/ECONNRESET|EPIPE/.test(error));
}

/** A stalled connection shows as a repeated SYN. Unlike a delay, that does not depend on the machine's load. */
async function repeatedSyns(client: LabHost): Promise<number> {
  const [names = [], values = []] = (await client.run(['cat', '/proc/net/netstat'])).stdout
    .split('\n')
    .map((line) => line.split(' '));
  return Number(values[names.indexOf('TCPSynRetrans')]);
}

describe('planned changes in a kubeadm cluster', { skip: SKIP }, () => {
  let cluster: RealCluster;
  let steady: string;

  before(async () => {
    cluster = await RealCluster.boot();
    await cluster.kubeadm({ proxyMode: 'iptables' });
    await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
    await uploadPackage(cluster.nodes, 'current');
    await installPackage(cluster.first);
    await cluster.first.type('lbctl setup --yes --addresses 10.0.0.200-10.0.0.209');
    await inviteOthers(cluster);
    const ports = [
      { name: 'http', port: 80 },
      { name: 'quic', port: 443, protocol: 'UDP' },
    ];
    [steady] = await deploy(cluster, { name: 'steady', nodes: cluster.nodes, spec: { ports } });
  });
  after(() => cluster?.close());

  // With the default timers: patient ones would not notice the freeze.
  test('connections outlive a freeze of their owner for half a second', async (context) => {
    const owner = await settledOwner(cluster, steady);
    const segment = cluster.lab.segment();
    using traffic = await Traffic.start(cluster.client, steady, HELD);
    await owner.type('systemctl kill --signal STOP lbd');
    const fromMs = labTimeMs();
    await segment.disconnect(owner.host);
    await sleep(FREEZE_MS);
    await segment.connect(owner.host);
    const frozenMs = Math.round(labTimeMs() - fromMs);
    await owner.type('systemctl kill --signal CONT lbd');
    const now = await settledOwner(cluster, steady);
    const { held } = await traffic.stop();
    context.diagnostic(`frozen for ${frozenMs} ms; the VIP was on ${owner.name} and is on ${now.name}`);
    if (frozenMs > SURVIVED_MS) context.skip(`this busy machine made the freeze last ${frozenMs} ms`);
    else assert.deepEqual(failed(held), []);
  });

  describe('with patient timers and a BGP peer', () => {
    before(async () => {
      const bgp = await startRouter(cluster);
      await configure(cluster, 'planned', `[gossip]\n${PATIENT_TIMERS}\n${bgp}${SELECTING_POOLS}`);
    });

    /** Moves the only pod of a Local Service to the other worker and back. No SYN may be lost. Resolves with the failed connections. */
    async function movePod(
      context: TestContext,
      client: LabHost,
      app: Omit<AppOptions, 'nodes' | 'spec'>,
    ): Promise<readonly Connection[]> {
      const runOn = (node: string) =>
        deploy(cluster, { ...app, nodes: [cluster.node(node)], spec: { externalTrafficPolicy: 'Local' } });
      const [vip] = await runOn('node2');
      await until(`${vip} to answer`, () => client.run(['curl', '-sf', '-m', '5', `http://${vip}/`]));
      const synsBefore = await repeatedSyns(client);
      using traffic = await Traffic.start(client, vip);
      await runOn('node3');
      await runOn('node2');
      const { opened } = await traffic.stop();
      const repeated = (await repeatedSyns(client)) - synsBefore;
      context.diagnostic(
        `${app.name}: ${opened.length} new connections, ${failed(opened).length} failed, ${repeated} repeated SYNs`,
      );
      assert.deepEqual(distinct(opened, 'node').filter(Boolean), ['node2', 'node3']);
      assert.equal(repeated, 0);
      return failed(opened);
    }

    test('a layer 2 VIP follows the pod of a Local Service, and no connection fails or stalls', async (context) => {
      const annotations = { 'lbd.io/pool': 'default' };
      assert.deepEqual(await movePod(context, cluster.client, { name: 'layer2', annotations }), []);
    });

    test('a routed VIP follows the pod of a Local Service, and no connection is refused or stalls', async (context) => {
      const annotations = { 'lbd.io/pool': 'routed' };
      const lost = await movePod(context, cluster.remote, { name: 'routed', annotations });
      assert.deepEqual(withoutResets(lost), []);
    });

    test('a drain counts the UDP flows that it moves', async () => {
      // A drain of node2 would wait for these, because it has their only pod.
      await cluster.kubectl('delete service layer2 routed --ignore-not-found');
      const owner = await settledOwner(cluster, steady);
      const send = `for flow in $(seq ${UDP_FLOWS}); do echo >/dev/udp/${steady}/443; done`;
      await cluster.client.run(['bash', '-c', send]);
      assert.equal(JSON.parse(await owner.type('lbctl drain --wait --json')).udpFlows, UDP_FLOWS);
      await owner.type('lbctl undrain');
    });

    describe('label changes', () => {
      const label = (nodes: string, text: string) => cluster.kubectl(`label node ${nodes} ${text}`);
      const unlabel = (nodes: string, text: string) => label(nodes, text.replace(/=.*/, '-'));
      const ownedBy = (vip: string, name: string) =>
        until(`${vip} on ${name}`, async () => (await cluster.ownerOf(vip)).name === name);

      /** Deploys an app whose pool allows only node2. Resolves with its VIP. */
      async function deployOnNode2(pool: string, app: Omit<AppOptions, 'name'>): Promise<string> {
        for (const text of [ZONE, FAST]) await unlabel('--all', text);
        await label('node2', ZONE);
        const [vip] = await deploy(cluster, { ...app, name: pool, annotations: { 'lbd.io/pool': pool } });
        await ownedBy(vip, 'node2');
        return vip;
      }

      /** Moves the VIP by node_selector to node3 and back, in both orders of the commands, and then by prefer_nodes to node3. */
      async function moveLabels(vip: string): Promise<void> {
        await label('node3', ZONE);
        await unlabel('node2', ZONE);
        await ownedBy(vip, 'node3');
        // In one shell, because the VIP is withdrawn when no node matches for 5 s.
        await cluster.kubectl(
          `label node node3 ${ZONE.replace(/=.*/, '-')} && kubectl label node node2 ${ZONE}`,
        );
        await ownedBy(vip, 'node2');
        await label('node3', `${ZONE} ${FAST}`);
        await ownedBy(vip, 'node3');
      }

      test('a layer 2 VIP follows the labels, and no connection fails', async (context) => {
        const vip = await deployOnNode2('dmz', { nodes: [cluster.first] });
        using traffic = await Traffic.start(cluster.client, vip, HELD);
        await moveLabels(vip);
        await traffic.assertNoFailure(context);
      });

      test('an active-active VIP and its shares follow the labels, and no connection fails', async (context) => {
        const spec = { externalTrafficPolicy: 'Local' };
        const vip = await deployOnNode2('dmz-spread', { nodes: cluster.others(cluster.first), spec });
        using traffic = await Traffic.start(cluster.client, vip, HELD);
        await moveLabels(vip);
        const { held, opened } = await traffic.assertNoFailure(context);
        assert.deepEqual(distinct(held, 'node'), ['node2']);
        assert.equal(opened.at(-1)?.node, 'node3');

        await unlabel('node3', FAST);
        await until(`both workers to serve ${vip}`, async () => {
          const { election } = await cluster.node('node3').status();
          return election?.owners.find(({ ip }) => ip === vip)?.otherActiveHosts === 1;
        });
        using shared = await Traffic.start(cluster.client, vip, 4 * HELD);
        await unlabel('node3', ZONE);
        await ownedBy(vip, 'node2');
        assert.deepEqual(distinct((await shared.assertNoFailure(context)).held, 'node'), ['node2', 'node3']);
      });

      test('a routed VIP follows the labels, and no connection is refused or stalls', async (context) => {
        const { remote } = cluster;
        const vip = await deployOnNode2('dmz-routed', { nodes: [cluster.first] });
        await until(`${vip} to answer`, () => remote.run(['curl', '-sf', '-m', '5', `http://${vip}/`]));
        const synsBefore = await repeatedSyns(remote);
        using traffic = await Traffic.start(remote, vip);
        await moveLabels(vip);
        const { opened } = await traffic.stop();
        context.diagnostic(`dmz-routed: ${opened.length} new connections, ${failed(opened).length} failed`);
        assert.deepEqual(withoutResets(failed(opened)), []);
        assert.equal(await repeatedSyns(remote), synsBefore);
      });

      test('a preferred node gets its layer 2 VIP back after a power failure, and that fails no connection', async (context) => {
        const vip = await deployOnNode2('dmz', { nodes: cluster.nodes });
        const preferred = cluster.node('node3');
        await label(preferred.name, `${ZONE} ${FAST}`);
        await ownedBy(vip, preferred.name);
        await settledOwner(cluster, vip);
        await preferred.losePower();
        await ownedBy(vip, 'node2');
        await until(`${vip} to answer`, () =>
          cluster.client.run(['curl', '-sf', '-m', '5', `http://${vip}/`]),
        );
        using traffic = await Traffic.start(cluster.client, vip, HELD);
        await preferred.powerOn();
        await joined(cluster);
        await ownedBy(vip, preferred.name);
        await traffic.assertNoFailure(context);
      });
    });
  });
});
