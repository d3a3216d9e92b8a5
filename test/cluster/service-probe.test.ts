import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { PROOF_LASTS_MS, RETRY_PROOF_AFTER_MS } from '../../src/features/service-probe/io/proofs.ts';
import { lastFailureMs, NewConnections } from '../support/clients/new-connections.ts';
import { undo } from '../support/doctor-lab.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { blockForwardChain } from '../support/node-faults.ts';
import { findProblem } from '../support/outcomes.ts';
import { sleep } from '../support/wait.ts';
import { rolledOut } from './support/app.ts';
import { settledOwner, usePatientTimers } from './support/lbd.ts';
import { CLUSTER_TIMEOUT_MS, type Node } from './support/node.ts';
import { POD_SUBNETS } from './support/pod-network.ts';
import { allPodsAnswer, serveEverywhere } from './support/pods-everywhere.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { Traffic } from './support/traffic.ts';
import { eventsOfLbd } from './support/warnings.ts';

/** kubelet keeps the connection that it has, and lbd may open new ones. kube-proxy sees no more changes, and stays healthy. */
async function cutKubeProxyOff(node: Node): Promise<void> {
  const sockets = await node.type('ss -Htnp state established dport = :6443 | grep kube-proxy');
  const ports = [...sockets.matchAll(/:(\d+) +\S+:6443/g)].map(([, port]) => port);
  const rules = `table inet cut {
    chain input {
      type filter hook input priority 0
      tcp sport 6443 tcp dport { ${ports} } drop
    }
    chain output {
      type filter hook output priority 0
      tcp dport 6443 tcp flags syn meta skuid != lbd drop
    }
  }`;
  await node.writeFile('/root/cut.nft', rules);
  await node.type('nft -f /root/cut.nft');
}

/** Counts what lbd sends to pods, and what the node forwards to them for a Service. */
const COUNT_PACKETS = `table ip counted {
  counter to-pods {}
  chain output {
    type filter hook output priority 0
    meta skuid lbd ip daddr ${POD_SUBNETS.v4} counter name to-pods
  }
  chain forward {
    type filter hook forward priority 0
    ct status dnat ct original ip daddr 10.0.0.0/24 ip daddr ${POD_SUBNETS.v4} counter name to-pods
  }
}`;
const IDLE_MS = 30_000;

async function blockForwarding(node: Node): Promise<AsyncDisposable> {
  return undo(await blockForwardChain(node));
}

describe('the Service probe', { skip: SKIP }, () => {
  let cluster: RealCluster;
  let vip: string;

  before(async () => {
    cluster = await RealCluster.boot();
    [vip] = await serveEverywhere(cluster, { proxyMode: 'iptables', podNetwork: 'vxlan', isDualStack: true });
    await usePatientTimers(cluster);
  });
  after(() => cluster?.close());

  async function replacePods(): Promise<void> {
    await cluster.kubectl('rollout restart deployment web');
    await rolledOut(cluster, 'web');
  }

  async function untilNoProbeFails(): Promise<void> {
    for (const node of cluster.nodes)
      await until(
        `no warning on ${node.name}`,
        async () => !findProblem(await node.status(), 'probe-failed'),
      );
  }

  const startClients = () =>
    NewConnections.start(cluster.client, { targets: [{ ip: vip, port: 80, protocol: 'TCP' }] });
  const warnings = async () => (await eventsOfLbd(cluster)).filter(({ reason }) => reason === 'ProbeFailed');
  const answers = (ip: string) => cluster.client.run(['curl', '-sf', '-m', '3', `http://${ip}/`]);
  const announced = () =>
    cluster.kubectl(
      `get service web -o 'jsonpath={.status.conditions[?(@.type=="lbd.io/Announced")].reason}'`,
    );

  test('an idle cluster sends no packet to any pod, not even after a rolling update', async () => {
    await settledOwner(cluster, vip);
    for (const node of cluster.nodes) await node.run(['nft', '-f', '-'], { stdin: COUNT_PACKETS });
    const counted = async () => {
      const listings = await Promise.all(
        cluster.nodes.map((node) => node.type('nft list counter ip counted to-pods')),
      );
      return listings.reduce((sum, text) => sum + Number(/packets (\d+)/.exec(text)?.[1]), 0);
    };
    // lbd has just restarted, and runs its forwarding test once after a start.
    await sleep(IDLE_MS);
    const afterStart = await counted();
    await replacePods();
    await sleep(IDLE_MS);
    assert.equal(await counted(), afterStart);
    await until('an answer', () => answers(vip));
    assert.notEqual(await counted(), afterStart);
  });

  test('after a rolling update, all probes are answered through each eligible node', async () => {
    await replacePods();
    await allPodsAnswer(cluster, vip);
    for (const node of cluster.nodes) {
      const text = await node.type('lbctl doctor default/web');
      // kubeadm gives the control plane node the exclusion label, so it is not eligible.
      assert.equal(text.match(/ 32 of 32 /g)?.length, cluster.nodes.length - 1, text);
    }
    assert.deepEqual(await warnings(), []);
  });

  test('a cordon moves no VIP to a node whose forward chain has just been blocked', async (context) => {
    const owner = await settledOwner(cluster, vip);
    const [standby] = cluster.others(cluster.first, owner);
    assert.ok(standby);
    await using _ = await blockForwarding(standby);
    using traffic = await Traffic.start(cluster.client, vip, 5);
    await cluster.kubectl(`cordon ${owner.name}`);
    await until('the reason', async () => (await owner.type(`lbctl explain ${vip}`)).includes('probe'));
    // The standby has no clients, so it gets no verdict. It offers to take the VIP again after this time.
    await sleep(RETRY_PROOF_AFTER_MS + PROOF_LASTS_MS);
    await traffic.assertNoFailure(context);
    assert.equal(await cluster.ownerOf(vip), owner);
    await cluster.kubectl(`uncordon ${owner.name}`);
  });

  test('the VIP leaves an owner whose forward chain is blocked', async (context) => {
    await untilNoProbeFails();
    const owner = await settledOwner(cluster, vip);
    await using connections = await startClients();
    await connections.untilNoneFails(labTimeMs(), { timeoutMs: CLUSTER_TIMEOUT_MS });
    await using _ = await blockForwarding(owner);
    const blockedAtMs = labTimeMs();
    const attempts = await connections.untilNoneFails(blockedAtMs, { timeoutMs: CLUSTER_TIMEOUT_MS });
    context.diagnostic(
      `the last connection failed after ${Math.round(lastFailureMs(attempts, blockedAtMs))} ms`,
    );
    assert.notEqual(await cluster.ownerOf(vip), owner);
  });

  test('a blocked forward chain on all nodes is an error on each, and moves nothing', async () => {
    await untilNoProbeFails();
    const owner = await settledOwner(cluster, vip);
    await using connections = await startClients();
    await connections.untilNoneFails(labTimeMs(), { timeoutMs: CLUSTER_TIMEOUT_MS });
    const untilErrorIs = async (isReported: boolean) => {
      for (const node of cluster.nodes)
        await until(
          `the error on ${node.name}: ${isReported}`,
          async () =>
            Boolean(findProblem(await node.status(), 'service-unanswered', { address: vip })) === isReported,
        );
    };
    {
      await using faults = new AsyncDisposableStack();
      for (const fault of await Promise.all(cluster.nodes.map(blockForwarding))) faults.use(fault);
      await untilErrorIs(true);
      assert.equal(await cluster.ownerOf(vip), owner);
    }
    await untilErrorIs(false);
  });

  test('the VIP leaves an owner whose kube-proxy has lost the API server, and all nodes say why', async () => {
    await untilNoProbeFails();
    const owner = await settledOwner(cluster, vip);
    await using _ = await startClients();
    await cutKubeProxyOff(owner);
    await replacePods();
    const subjects = { service: 'default/web', address: vip, host: owner.name };
    for (const node of cluster.nodes)
      await until(`the warning on ${node.name}`, async () =>
        findProblem(await node.status(), 'probe-failed', subjects),
      );
    await owner.type('curl -sf http://127.0.0.1:10256/livez');
    await until('an answer', () => answers(vip));
    await until('the Event', async () => (await warnings()).length > 0);
    await until('the condition', async () => (await announced()) === 'Announced');
    assert.notEqual(await cluster.ownerOf(vip), owner);
  });
});
