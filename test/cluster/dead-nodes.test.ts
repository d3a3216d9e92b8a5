import assert from 'node:assert/strict';
import { after, before, describe, type TestContext, test } from 'node:test';
import { lastFailureMs, NewConnections } from '../support/clients/new-connections.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import {
  addFaultRule,
  blockForwardChain,
  dropVxlan,
  type Repair,
  refuseInPods,
  setPodBridgeDown,
} from '../support/node-faults.ts';
import { sleep } from '../support/wait.ts';
import { joined, settledOwner, usePatientTimers } from './support/lbd.ts';
import { CLUSTER_TIMEOUT_MS, type Node } from './support/node.ts';
import { POD_SUBNETS, type PodNetwork } from './support/pod-network.ts';
import { allPodsAnswer, serveEverywhere } from './support/pods-everywhere.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { distinct, failed, Traffic } from './support/traffic.ts';

/** So many that the dead node's pod has one of them, except once in 10 million runs. */
const HELD = 40;
/** How much later than lbd kube-proxy learns that the pod is gone. */
const LATE_SYNC_MS = 3_000;

const CONTROLLER_MANAGER = '/etc/kubernetes/manifests/kube-controller-manager.yaml';

const PROXY_RULES = { iptables: 'iptables-save -t nat', nftables: 'nft list table ip kube-proxy' } as const;

const CLUSTERS = [
  { proxyMode: 'iptables', podNetwork: 'vxlan' },
  { proxyMode: 'nftables', podNetwork: 'host-routes' },
] as const;

function cutPodNetwork(node: Node, podNetwork: PodNetwork): Promise<Repair> {
  if (podNetwork === 'vxlan') return dropVxlan(node);
  const rules = `iif eth0 ip daddr ${POD_SUBNETS.v4} drop; iif eth0 ip6 daddr ${POD_SUBNETS.v6} drop`;
  return addFaultRule(node, 'prerouting', rules);
}

async function refuseInPod(node: Node): Promise<Repair> {
  const pid = await node.type('pgrep --oldest nginx');
  return refuseInPods(node, ['nsenter', '--net', '--target', pid.trim()]);
}

/** Each leaves the node alive, and its pod ready. */
const SILENT_FAULTS = {
  'the tunnel of another node breaks': { on: 'other', start: cutPodNetwork },
  'the pod bridge of another node goes down': {
    on: 'other',
    start: (node) => setPodBridgeDown(node, 'cni0'),
  },
  'the pod of another node refuses connections': { on: 'other', start: refuseInPod },
  'another node drops forwarded packets': { on: 'other', start: blockForwardChain },
  'the owner drops forwarded packets': { on: 'owner', start: blockForwardChain },
} satisfies Record<
  string,
  { on: 'owner' | 'other'; start(node: Node, podNetwork: PodNetwork): Promise<Repair> }
>;

for (const { proxyMode, podNetwork } of CLUSTERS)
  describe(`a dead node, with kube-proxy in ${proxyMode} mode and the pod network ${podNetwork}`, {
    skip: SKIP,
  }, () => {
    let cluster: RealCluster;
    let vips: readonly [string, ...string[]];
    let poweredOff: Node;

    before(async () => {
      cluster = await RealCluster.boot();
      vips = await serveEverywhere(cluster, { proxyMode, podNetwork, isDualStack: true });
      await usePatientTimers(cluster);
    });
    after(() => cluster?.close());

    const hasRules = async (node: Node) => (await node.type('nft list tables')).includes('lbd-dead-nodes');

    /** Shows that the fault is still there. */
    async function assertOnlyOthersAnswer(broken: Node): Promise<void> {
      using traffic = await Traffic.start(cluster.client, vips[0]);
      const { opened } = await traffic.stop();
      assert.deepEqual(failed(opened), []);
      assert.deepEqual(
        distinct(opened, 'node'),
        cluster.others(broken).map(({ name }) => name),
      );
    }

    async function assertAvoided(dead: Node): Promise<void> {
      const living = cluster.others(dead);
      for (const node of living) await until(`rules on ${node.name}`, () => hasRules(node));
      for (const vip of vips) {
        await cluster.ownerOf(vip, dead);
        using traffic = await Traffic.start(cluster.client, vip);
        const { opened } = await traffic.stop(labTimeMs());
        assert.deepEqual(failed(opened), []);
        assert.deepEqual(
          distinct(opened, 'node'),
          living.map(({ name }) => name),
        );
        assert.ok(!distinct(opened, 'client').includes(cluster.client.ip), 'clients are masqueraded');
      }
    }

    test('connections survive a short outage of the node of their pod', async (context) => {
      const [vip] = vips;
      const owner = await settledOwner(cluster, vip);
      const [away = assert.fail()] = cluster.others(cluster.first, owner);
      using traffic = await Traffic.start(cluster.client, vip, HELD);
      await cluster.lab.segment().disconnect(away.host);
      await until('a lasting silence', async () =>
        (await owner.status()).problems.some(({ code }) => code === 'host-unreachable'),
      );
      await cluster.lab.segment().connect(away.host);
      await traffic.assertNoFailure(context);
      await joined(cluster);
      await until(`no rules on ${owner.name}`, async () => !(await hasRules(owner)));
    });

    test('while the cable of a node is out, its pod gets no connections, also from a kube-proxy that syncs late, and NotReady resets those that it had', async () => {
      const [vip] = vips;
      const owner = await settledOwner(cluster, vip);
      const [dead = assert.fail()] = cluster.others(cluster.first, owner);
      const [, proxy] = /pid=(\d+)/.exec(await owner.type('ss -Hltnp sport = :10249')) ?? [];
      using traffic = await Traffic.start(cluster.client, vip, HELD);
      await cluster.lab.segment().carrierDown(dead.host);
      await until(`rules on ${owner.name}`, () => hasRules(owner));
      const avoidedMs = labTimeMs();
      await owner.type(`kill -STOP ${proxy}`);
      await until('Kubernetes to remove the pod', async () => {
        const ready = await cluster.kubectl(
          "get endpointslices -l kubernetes.io/service-name=web -o 'jsonpath={.items[*].endpoints[?(@.conditions.ready==true)].nodeName}'",
        );
        return !ready.includes(dead.name);
      });
      await sleep(LATE_SYNC_MS);
      await owner.type(`kill -CONT ${proxy}`);
      await until(`kube-proxy on ${owner.name} to take over`, async () => !(await hasRules(owner)));
      const { held, opened } = await traffic.stop(avoidedMs);
      await cluster.lab.segment().carrierUp(dead.host);
      assert.deepEqual(failed(opened), []);
      assert.deepEqual(distinct(failed(held), 'node'), [dead.name]);
      assert.deepEqual(
        failed(held),
        held.filter(({ node }) => node === dead.name),
      );
      for (const { error = '' } of failed(held)) assert.match(error, /ECONNRESET/);
      await allPodsAnswer(cluster, vip);
      for (const node of cluster.nodes)
        await until(`no rules on ${node.name}`, async () => !(await hasRules(node)));
    });

    describe('while Kubernetes removes no pod', () => {
      before(async () => {
        await cluster.first.type(`mv ${CONTROLLER_MANAGER} /root`);
        await until('the controller manager to exit', () =>
          cluster.first.type('! pgrep kube-controller && echo gone'),
        );
      });
      after(() => cluster.first.type(`mv /root/kube-controller-manager.yaml ${CONTROLLER_MANAGER}`));

      /** Resolves with the result of `start`, when new connections to all VIPs succeed again. */
      async function untilFailuresEnd<T>(
        context: TestContext,
        broken: Node,
        start: () => Promise<T>,
      ): Promise<T> {
        const targets = vips.map((ip) => ({ ip, port: 80, protocol: 'TCP' }) as const);
        await using connections = await NewConnections.start(cluster.client, { targets, idle: 5 });
        await connections.untilNoneFails(labTimeMs());
        const isOwner = await Promise.all(vips.map((vip) => broken.has(vip)));
        const startMs = labTimeMs();
        const result = await start();
        await connections.untilNoneFails(labTimeMs(), { timeoutMs: CLUSTER_TIMEOUT_MS });
        const attempts = await connections.between(startMs, labTimeMs());
        const seconds = vips.map((vip, index) => {
          const own = attempts.filter(({ target }) => target === index);
          return `${(lastFailureMs(own, startMs) / 1_000).toFixed(1)} s at ${vip}${isOwner[index] ? ', which was on that node' : ''}`;
        });
        context.diagnostic(`${context.name}: the last one failed after ${seconds.join(' and ')}`);
        return result;
      }

      for (const [title, { on, start }] of Object.entries(SILENT_FAULTS))
        test(`new connections stop failing when ${title}`, async (context) => {
          const owner = await settledOwner(cluster, vips[0]);
          const [other = assert.fail()] = cluster.others(cluster.first, owner);
          const broken = on === 'owner' ? owner : other;
          const repair = await untilFailuresEnd(context, broken, () => start(broken, podNetwork));
          await assertOnlyOthersAnswer(broken);
          await repair();
          for (const vip of vips) await allPodsAnswer(cluster, vip);
        });

      test('new connections stop failing when the owner reboots without a drain', async (context) => {
        const owner = await settledOwner(cluster, vips[0]);
        await untilFailuresEnd(context, owner, () => owner.shutDown('reboot'));
        await assertAvoided(owner);
        await owner.powerOn();
      });
    });

    test('when the owner loses power, the next owner avoids its pod', async () => {
      for (const vip of vips) await allPodsAnswer(cluster, vip);
      // Kubernetes never removes the pods of a dead node now, so only lbd can make the remaining tests pass.
      await cluster.first.type(`mv ${CONTROLLER_MANAGER} /root`);
      poweredOff = await settledOwner(cluster, vips[0]);
      await poweredOff.losePower();
      await assertAvoided(poweredOff);
    });

    test('loadBalancerSourceRanges still apply, also when they change meanwhile', async () => {
      const [vip] = vips;
      const answers = async (from = cluster.client) =>
        (await from.run(['curl', '-sf', '-m', '2', `http://${vip}/`], { mayFail: true })).stdout !== '';
      await until('an answer to the remote client', () => answers(cluster.remote));
      const spec = { loadBalancerSourceRanges: [`${cluster.client.ip}/32`] };
      await cluster.kubectl(`patch service web --type=merge -p '${JSON.stringify({ spec })}'`);
      // The watch of a kube-proxy that was cut off may lag. Until it catches up, only connections to the dead pod fail.
      const owner = await cluster.ownerOf(vip, poweredOff);
      await until(`the range in the rules of kube-proxy on ${owner.name}`, async () =>
        new RegExp(`\\b${cluster.client.ip}\\b`).test(await owner.type(PROXY_RULES[proxyMode])),
      );
      await until('no answer to the remote client', async () => !(await answers(cluster.remote)));
      using traffic = await Traffic.start(cluster.client, vip);
      assert.deepEqual(failed((await traffic.stop()).opened), []);
      assert.equal(await answers(cluster.remote), false);
    });
  });
