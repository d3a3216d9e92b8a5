import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { podsOnControlPlane, quickStart } from '../support/quick-start.ts';
import { readmeCommands } from '../vm/support/readme.ts';
import { deploy, rolledOut } from './support/app.ts';
import {
  answer,
  inviteOthers,
  joined,
  settledOwner,
  uploadPackage,
  usePatientTimers,
} from './support/lbd.ts';
import { machineState } from './support/machine-state.ts';
import type { Node } from './support/node.ts';
import { allPodsAnswer } from './support/pods-everywhere.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { distinct, failed, Traffic } from './support/traffic.ts';
import { assertHealthy, assertNoPastWarnings } from './support/warnings.ts';

const HELD = 10;
/** The package is built on this machine, and the nodes have no mirror. */
const BUILDS_THE_PACKAGE = /^(apt update|apt install make|make deb)$/;

/** The README's quick start on kubeadm's defaults, then what happens to nodes and pods in the life of a cluster. */
describe('a kubeadm cluster with kube-proxy in iptables mode', { skip: SKIP }, () => {
  let cluster: RealCluster;
  let machineBefore: object;

  before(async () => {
    machineBefore = machineState();
    cluster = await RealCluster.boot();
    await cluster.kubeadm({ proxyMode: 'iptables' });
    await uploadPackage(cluster.nodes, 'current');
  });
  after(() => cluster?.close());

  test('the quick start of the README ends with the page of nginx', async () => {
    const { first } = cluster;
    // kubectl exits with 1, because the workers do not have the taint.
    await first.run(['sh', '-c', podsOnControlPlane()], { mayFail: true });
    const exports: string[] = [];
    let printed = '';
    for (const command of quickStart().filter((line) => !BUILDS_THE_PACKAGE.test(line))) {
      const line = [...exports, command].join('\n');
      if (command.startsWith('export ')) exports.push(command);
      else if (command === 'lbctl setup') await answer(first, command, '\n'.repeat(6));
      // No command of the README waits for kube-proxy, which is faster than a reader.
      else if (command.startsWith('curl ')) printed = await until('an answer', () => first.type(line));
      else await first.type(line);
    }
    assert.match(printed, /Welcome to nginx/);
  });

  test('the Deployment and the Service of docs/quick-start.md serve the page of nginx', async () => {
    await cluster.kubectl('delete service/web deployment/web');
    for (const { place, text } of readmeCommands({}))
      if (place === 'kubectl') await cluster.kubectl(text.replace(/^kubectl /, ''));
    const page = await until('an answer', async () => {
      const vip = await cluster.kubectl('get service web -o jsonpath={.status.loadBalancer.ingress[0].ip}');
      return cluster.client.run(['curl', '-sf', '-m', '2', `http://${vip}/`]);
    });
    assert.match(page.stdout, /Welcome to nginx/);
  });

  test('two nodes join with the code of lbctl invite, and the VIP moves to one of them', async () => {
    await inviteOthers(cluster);
    const vip = await cluster.kubectl('get service web -o jsonpath={.status.loadBalancer.ingress[0].ip}');
    // kubeadm's label excludes the control plane node from load balancing.
    await cluster.ownerOf(vip, cluster.first);
    assert.match((await cluster.client.run(['curl', '-sf', `http://${vip}/`])).stdout, /Welcome to nginx/);
  });

  test('the healthy cluster has no warning', async () => {
    await assertHealthy(cluster);
    await assertNoPastWarnings(cluster);
  });

  describe('with pods on the control plane node', () => {
    let vip: string;

    before(async () => {
      await usePatientTimers(cluster);
      [vip] = await deploy(cluster, { name: 'steady', nodes: [cluster.first] });
    });

    test('a restart of lbd on each node fails no connection and moves no VIP', async (context) => {
      const owner = await settledOwner(cluster, vip);
      using traffic = await Traffic.start(cluster.client, vip, HELD);
      for (const node of cluster.nodes) {
        await node.type('systemctl restart lbd');
        await joined(cluster);
      }
      await traffic.assertNoFailure(context);
      assert.equal((await settledOwner(cluster, vip)).name, owner.name);
    });

    test('lbctl drain fails no connection', async (context) => {
      const owner = await settledOwner(cluster, vip);
      using traffic = await Traffic.start(cluster.client, vip, HELD);
      await owner.type('lbctl drain --wait');
      assert.equal(await owner.has(vip), false);
      await traffic.assertNoFailure(context);
      await owner.type('lbctl undrain');
    });

    test('a shutdown of the owner fails no connection', async (context) => {
      const former = await settledOwner(cluster, vip);
      using traffic = await Traffic.start(cluster.client, vip);
      await former.shutDown();
      await cluster.ownerOf(vip, former);
      await traffic.assertNoFailure(context);
      await former.powerOn();
      await joined(cluster);
    });
  });

  describe('with a pod on every node', () => {
    let vip: string;

    before(async () => {
      [vip] = await deploy(cluster, { name: 'everywhere', nodes: cluster.nodes });
    });
    after(() => cluster.kubectl('delete service/everywhere deployment/everywhere'));

    const FAULTS: readonly {
      readonly name: string;
      readonly begin: (node: Node) => Promise<void>;
      readonly end: (node: Node) => Promise<void>;
    }[] = [
      {
        name: 'is shut down',
        begin: (node) => node.shutDown(),
        end: (node) => node.powerOn(),
      },
      { name: 'loses power', begin: (node) => node.losePower(), end: (node) => node.powerOn() },
      {
        name: 'loses its cable',
        begin: (node) => cluster.lab.segment().carrierDown(node.host),
        end: (node) => cluster.lab.segment().carrierUp(node.host),
      },
    ];
    for (const { name, begin, end } of FAULTS) {
      test(`when the owner ${name}, another node answers all new connections, and keeps them when it returns`, async (context) => {
        const former = await settledOwner(cluster, vip);
        using during = await Traffic.start(cluster.client, vip);
        await begin(former);
        // Connections that were on their way through a failed owner, or to its pod, are lost with it.
        const sinceMs = labTimeMs();
        const owner = await cluster.ownerOf(vip, former);
        await during.assertNoFailure(context, sinceMs);

        using afterwards = await Traffic.start(cluster.client, vip, HELD);
        await end(former);
        await joined(cluster);
        assert.equal((await settledOwner(cluster, vip)).name, owner.name);
        await allPodsAnswer(cluster, vip);
        await afterwards.assertNoFailure(context);
      });
    }
  });

  for (const externalTrafficPolicy of ['Cluster', 'Local']) {
    describe(`with externalTrafficPolicy: ${externalTrafficPolicy} and a pod on each worker`, () => {
      const name = externalTrafficPolicy.toLowerCase();
      let vip: string;

      before(async () => {
        const nodes = cluster.others(cluster.first);
        [vip] = await deploy(cluster, { name, nodes, spec: { externalTrafficPolicy } });
      });

      test(`a rolling update fails no new connection (${externalTrafficPolicy})`, async (context) => {
        const owner = await settledOwner(cluster, vip);
        using traffic = await Traffic.start(cluster.client, vip);
        await cluster.kubectl(`rollout restart deployment ${name}`);
        await rolledOut(cluster, name);
        const { opened } = await traffic.assertNoFailure(context);
        const isLocal = externalTrafficPolicy === 'Local';
        assert.equal(distinct(opened, 'client').includes(cluster.client.ip), isLocal);
        // The Deployment may stop the owner's pod before its successor is ready, and then the VIP moves.
        if (isLocal) assert.equal(opened[0]?.node, owner.name);
        else assert.deepEqual(distinct(opened, 'node'), ['node2', 'node3']);
      });

      test(`kubectl drain of the owner ends only the long connections to its pod (${externalTrafficPolicy})`, async () => {
        const drained = await settledOwner(cluster, vip);
        using traffic = await Traffic.start(cluster.client, vip, 2 * HELD);
        await cluster.kubectl(`drain ${drained.name} --ignore-daemonsets`);
        const { opened, held } = await traffic.stop();
        await cluster.kubectl(`uncordon ${drained.name}`);
        assert.deepEqual(failed(opened), []);
        assert.deepEqual(distinct(failed(held), 'node'), [drained.name]);
        const [other] = cluster.others(cluster.first, drained);
        assert.equal(opened.at(-1)?.node, other?.name);
        // The cordon has handed the VIP over, and the uncordon does not bring it back.
        assert.equal(await drained.has(vip), false);
      });
    });
  }

  test('the cluster changes no setting of this machine, and leaves no mount or cgroup behind', async () => {
    assert.notDeepEqual(machineState(), machineBefore, 'a running cluster has cgroups');
    await cluster.close();
    // A kernel module that was loaded meanwhile may have added settings.
    assert.partialDeepStrictEqual(machineState(), machineBefore);
  });
});
