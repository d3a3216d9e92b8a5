import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { load } from 'js-yaml';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { RoutingDaemon } from '../support/routing.ts';
import { waitForEqual } from '../support/wait-equal.ts';
import { blocksOf } from '../unit/docs/pages.ts';
import { deploy, forwards, rolledOut } from './support/app.ts';
import { TRANSFER_PORTS, transferLargeData } from './support/large-transfers.ts';
import {
  configure,
  installPackage,
  inviteOthers,
  joined,
  settledOwner,
  uploadPackage,
  usePatientTimers,
} from './support/lbd.ts';
import type { Node } from './support/node.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { installTraefik } from './support/traefik.ts';
import { distinct, failed, Traffic } from './support/traffic.ts';
import { assertHealthy, assertNoPastWarnings } from './support/warnings.ts';

const HELD = 10;
/** So many that each of two nodes gets one of them, except once in 500 runs. */
const SPREAD_TRANSFERS = 10;
const DUAL_STACK = { ipFamilyPolicy: 'RequireDualStack', ports: TRANSFER_PORTS };
/** The VIP of Traefik in docs/ingress.md. */
const INGRESS_VIP = '10.0.0.210';
const BGP = '[bgp]\nasn = 64512\n\n[[bgp.peer]]\nasn = 64513\n';
const ROUTED_POOL = '[[pool]]\nname = "routed"\naddresses = ["198.51.100.0/28"]\n';
/** Answers each connection with the address of the client. */
const MIRROR = `require('node:net').createServer((socket) => socket.on('error', () => {}).end(socket.remoteAddress))
  .listen(7000, '0.0.0.0', () => console.log('listening'))`;

/** A cluster that gets the optional features one by one. */
describe('a dual-stack cluster with kube-proxy in nftables mode and a VXLAN pod network', {
  skip: SKIP,
}, () => {
  let cluster: RealCluster;
  let workers: readonly Node[];
  let v4: string;
  let v6: string;
  /** The restarts for the timers are over. Peers log a warning for each. */
  let configuredAt: Date;

  before(async () => {
    cluster = await RealCluster.boot();
    workers = cluster.others(cluster.first);
    await cluster.kubeadm({ proxyMode: 'nftables', isDualStack: true, podNetwork: 'vxlan' });
    await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
    await uploadPackage(cluster.nodes, 'current');
    await installPackage(cluster.first);
    await cluster.first.type('lbctl setup --yes --addresses 10.0.0.200-10.0.0.219,fd00:10::200-fd00:10::209');
    await inviteOthers(cluster);
    await usePatientTimers(cluster);
    configuredAt = new Date();
    [v4, v6 = ''] = await deploy(cluster, { name: 'steady', nodes: [cluster.first], spec: DUAL_STACK });
  });
  after(() => cluster?.close());

  /** Applies the text as the ConfigMap, and waits until all nodes have it. */
  async function share(toml: string): Promise<void> {
    const metadata = { namespace: 'kube-system', name: 'lbd' };
    await cluster.apply({ apiVersion: 'v1', kind: 'ConfigMap', metadata, data: { 'lbd.toml': toml } });
    const revision = createHash('sha256').update(toml).digest('hex').slice(0, 6);
    for (const node of cluster.nodes)
      await until(`revision ${revision} on all nodes, as ${node.name} sees it`, async () => {
        const members = await node.type('lbctl members');
        return members.split(revision).length > cluster.nodes.length;
      });
  }

  test('the healthy cluster has no warning', async () => {
    await assertHealthy(cluster);
    await assertNoPastWarnings(cluster, configuredAt);
  });

  test('VIPs and strict ARP are only on the NIC, not on the links of the pod network', async () => {
    for (const vip of [v4, v6]) {
      const owner = await settledOwner(cluster, vip);
      assert.match(await owner.type(`ip -brief address show to ${vip}`), /^eth0\b.*\n$/);
      const settings = '/proc/sys/net/ipv4/conf/{eth0,flannel.1}/arp_ignore';
      assert.equal(await owner.type(`cat ${settings}`), '1\n0\n');
    }
  });

  test('large transfers reach a pod on another node', async () => {
    for (const vip of [v4, v6]) await transferLargeData(cluster.client, vip);
  });

  test("the port filter closes kubelet's port and the NodePort at the VIP, but not at the node's IP", async () => {
    const owner = await settledOwner(cluster, v4);
    const nodePort = await cluster.kubectl('get service steady -o jsonpath={.spec.ports[0].nodePort}');
    for (const port of ['10250', nodePort]) {
      await cluster.client.run(['curl', '-s', `http://${owner.ip}:${port}/`]);
      const atVip = await cluster.client.run(['curl', '-sS', '-m', '1', `http://${v4}:${port}/`], {
        mayFail: true,
      });
      assert.match(atVip.stderr, /(Connection timed out|Timeout was reached)/);
    }
  });

  test('lbctl drain of each worker fails no connection of either family', async (context) => {
    using overV4 = await Traffic.start(cluster.client, v4, HELD);
    using overV6 = await Traffic.start(cluster.client, v6, HELD);
    for (const node of workers) {
      await node.type('lbctl drain --wait');
      assert.deepEqual([await node.has(v4), await node.has(v6)], [false, false]);
      await node.type('lbctl undrain');
      for (const vip of [v4, v6]) await settledOwner(cluster, vip);
    }
    await Promise.all([overV4, overV6].map((traffic) => traffic.assertNoFailure(context)));
  });

  test('when the owner of an IPv6 VIP loses its cable, another node answers all new connections', async (context) => {
    const spec = { ipFamilies: ['IPv6'] };
    const [vip] = await deploy(cluster, { name: 'everywhere', nodes: cluster.nodes, spec });
    const former = await settledOwner(cluster, vip);
    using traffic = await Traffic.start(cluster.client, vip);
    await cluster.lab.segment().carrierDown(former.host);
    const sinceMs = labTimeMs();
    await cluster.ownerOf(vip, former);
    await traffic.assertNoFailure(context, sinceMs);
    await cluster.lab.segment().carrierUp(former.host);
    await joined(cluster);
    await cluster.kubectl('delete service/everywhere deployment/everywhere');
  });

  test('the Service of docs/ingress.md admits only the listed clients, and its pod sees their source IP', async () => {
    const page = readFileSync(join(import.meta.dirname, '../../docs/ingress.md'), 'utf8');
    const manifest = blocksOf(page).find(({ text }) => text.includes('loadBalancerSourceRanges'));
    const { metadata, spec } = load(manifest?.text ?? '') as { metadata: { name: string }; spec: object };
    const nodes = workers.slice(0, 1);
    const [vip] = await deploy(cluster, { name: metadata.name, nodes });
    const get = ['curl', '-sf', '-m', '2', `http://${vip}/`];
    const isAdmitted = async () => (await cluster.remote.run(get, { mayFail: true })).code === 0;
    await until('the remote client to be admitted', isAdmitted);

    await cluster.apply({ apiVersion: 'v1', kind: 'Service', metadata, spec });
    await until('the pod to see the client on the LAN', async () => {
      const { stdout } = await cluster.client.run(get, { mayFail: true });
      return stdout === `node=${nodes[0]?.name} client=${cluster.client.ip}\n`;
    });
    assert.equal(await isAdmitted(), false);
    await cluster.kubectl(`delete service ${metadata.name}`);
  });

  test('a pool from the ConfigMap gives a Service its VIP', async () => {
    await configure(cluster, 'config-map', '[kubernetes]\nconfig_map = "kube-system/lbd"\n');
    await share('[[pool]]\nname = "second"\naddresses = ["10.0.0.220/32"]\n');
    const [vip] = await deploy(cluster, {
      name: 'second',
      nodes: [cluster.first],
      annotations: { 'lbd.io/pool': 'second' },
    });
    assert.equal(vip, '10.0.0.220');
    await cluster.ownerOf(vip);
    assert.match((await cluster.client.run(['curl', '-sf', `http://${vip}/`])).stdout, /^node=node1 /);
    await cluster.kubectl('delete service second');
  });

  test('with egress, pods on every node connect from the VIP of their Service', async () => {
    const since = new Date();
    await cluster.kubectl('apply -f /usr/share/lbd/kubernetes/rbac-egress.yaml');
    await share('[egress]\nenabled = true\n');
    const [vip] = await deploy(cluster, { name: 'mail', nodes: cluster.nodes });
    await (await cluster.remote.spawn([process.execPath, '-e', MIRROR])).waitForLine(/listening/);
    const pods = (await cluster.kubectl('get pods -l app=mail -o name --sort-by .spec.nodeName'))
      .trim()
      .split('\n');
    const sources = () =>
      Promise.all(
        pods.map((pod) =>
          cluster.kubectl(`exec ${pod} -- bash -c 'cat </dev/tcp/${cluster.remote.ip}/7000'`),
        ),
      );
    assert.deepEqual(
      await sources(),
      cluster.nodes.map(({ ip }) => ip),
    );

    await cluster.kubectl('annotate service mail lbd.io/egress=true');
    await cluster.kubectl('wait --for=condition=lbd.io/Egress service/mail --timeout=10m');
    assert.deepEqual(await sources(), [vip, vip, vip]);
    await assertHealthy(cluster);
    await assertNoPastWarnings(cluster, since);
  });

  describe('with Traefik, set up as docs/ingress.md says', () => {
    before(async () => {
      await installTraefik(cluster, 'steady');
      const vip = await statusOf('service', 'loadBalancer.ingress[0].ip');
      assert.equal(vip, INGRESS_VIP);
      await forwards(cluster.nodes, vip);
    });
    after(() => cluster.kubectl('delete service/traefik daemonset/traefik --ignore-not-found'));

    async function statusOf(kind: string, field: string): Promise<string> {
      await cluster.kubectl(`wait ${kind} traefik '--for=jsonpath={.status.${field}}' --timeout=10m`);
      return cluster.kubectl(`get ${kind} traefik -o 'jsonpath={.status.${field}}'`);
    }

    test("an Ingress and a Gateway have the VIP, and pass the client's IP on in X-Forwarded-For", async () => {
      assert.equal(await statusOf('ingress', 'loadBalancer.ingress[0].ip'), INGRESS_VIP);
      assert.equal(await statusOf('gateway', 'addresses[0].value'), INGRESS_VIP);
      await settledOwner(cluster, INGRESS_VIP);
      for (const [host, route] of [
        ['ingress.test', ''],
        ['gateway.test', 'gateway'],
      ]) {
        const argv = ['curl', '-sf', '-H', `Host: ${host}`, '-w', '%header{route}', `http://${INGRESS_VIP}/`];
        await waitForEqual(
          async () => (await cluster.remote.run(argv)).stdout,
          `node=node1 client=${cluster.remote.ip}\n${route}`,
          `the answer for ${host}`,
        );
      }
    });

    test('a rolling update of Traefik fails no new connection', async (context) => {
      using traffic = await Traffic.start(cluster.remote, INGRESS_VIP);
      await cluster.kubectl('rollout restart daemonset traefik');
      await rolledOut(cluster, 'traefik', 'daemonset');
      const { opened } = await traffic.assertNoFailure(context);
      assert.deepEqual(distinct(opened, 'client'), [cluster.remote.ip]);
    });

    test('when the owner loses its cable, Traefik on another node answers all new connections', async (context) => {
      const former = await settledOwner(cluster, INGRESS_VIP);
      using traffic = await Traffic.start(cluster.remote, INGRESS_VIP);
      await cluster.lab.segment().carrierDown(former.host);
      const sinceMs = labTimeMs();
      await cluster.ownerOf(INGRESS_VIP, former);
      const { opened } = await traffic.assertNoFailure(context, sinceMs);
      await cluster.lab.segment().carrierUp(former.host);
      await joined(cluster);
      assert.deepEqual(distinct(opened, 'client'), [cluster.remote.ip]);
    });
  });

  test('over BGP, BIRD spreads a Local Service over the nodes with pods, a restart fails no connection, and a drain moves the route', async (context) => {
    const manual = readFileSync(join(import.meta.dirname, '../../docs/routers.md'), 'utf8');
    const [, bird] = /^```bird\n(.*?)^```$/ms.exec(manual) ?? [];
    await RoutingDaemon.startBird(cluster.router, `router id 10.0.0.1;\n${bird}`);
    await share(`${BGP}\n${ROUTED_POOL}`);
    const spec = { externalTrafficPolicy: 'Local' };
    const [vip] = await deploy(cluster, {
      name: 'routed',
      nodes: workers,
      spec,
      annotations: { 'lbd.io/pool': 'routed' },
    });
    const routedTo = (nodes: readonly Node[]) =>
      until(`a route to ${vip} by ${nodes.map(({ name }) => name)}`, async () => {
        const { stdout } = await cluster.router.run(['ip', 'route', 'show', 'match', vip]);
        return (
          stdout
            .match(/(?<=via )\S+/g)
            ?.sort()
            .join() === nodes.map(({ ip }) => ip).join()
        );
      });
    await routedTo(workers);
    await assertHealthy(cluster);

    using traffic = await Traffic.start(cluster.remote, vip, 4 * HELD);
    for (const node of workers) {
      await node.type('systemctl restart lbd');
      await joined(cluster);
    }
    const { held } = await traffic.assertNoFailure(context);
    assert.deepEqual(distinct(held, 'node'), ['node2', 'node3']);
    assert.deepEqual(distinct(held, 'client'), [cluster.remote.ip]);

    await cluster.node('node2').type('lbctl drain --wait');
    await routedTo([cluster.node('node3')]);
    using drained = await Traffic.start(cluster.remote, vip);
    assert.deepEqual(distinct((await drained.assertNoFailure(context)).opened, 'node'), ['node3']);
    await cluster.node('node2').type('lbctl undrain');
    await routedTo(workers);
    await assertHealthy(cluster);
    await cluster.kubectl('delete service routed');
  });

  describe('with spread and a Local Service', () => {
    let vip: string;

    const spreadOwner = (shared = vip) =>
      until(`both workers to serve ${shared}`, async () => {
        const owner = await settledOwner(cluster, shared);
        const { election } = await owner.status();
        return election?.owners.find(({ ip }) => ip === shared)?.otherActiveHosts === 1 && owner;
      });

    before(async () => {
      await share('[local]\nspread = true\n');
      [vip] = await deploy(cluster, {
        name: 'spread',
        nodes: workers,
        spec: { externalTrafficPolicy: 'Local' },
      });
    });

    test('large transfers reach a pod on another node through either worker', async () => {
      for (const shared of [v4, v6]) {
        await spreadOwner(shared);
        for (let round = 0; round < SPREAD_TRANSFERS; round++)
          await transferLargeData(cluster.client, shared);
      }
    });

    test('pods on both workers see the client, and a drain of the owner fails no connection', async (context) => {
      const owner = await spreadOwner();
      // Until its pods were ready, the Service had a warning for good reason.
      const since = new Date();
      using traffic = await Traffic.start(cluster.client, vip, 4 * HELD);
      await owner.type('lbctl drain --wait');
      const { held } = await traffic.assertNoFailure(context);
      await owner.type('lbctl undrain');
      assert.deepEqual(distinct(held, 'node'), ['node2', 'node3']);
      assert.deepEqual(distinct(held, 'client'), [cluster.client.ip]);
      await assertHealthy(cluster);
      await assertNoPastWarnings(cluster, since);
    });

    test('when the owner loses power, only the connections to its own pod fail', async () => {
      const owner = await spreadOwner();
      using traffic = await Traffic.start(cluster.client, vip, 4 * HELD);
      await owner.losePower();
      const sinceMs = labTimeMs();
      await cluster.ownerOf(vip, owner);
      const { opened, held } = await traffic.stop(sinceMs);
      assert.deepEqual(failed(opened), []);
      assert.deepEqual(distinct(held, 'node'), ['node2', 'node3']);
      assert.deepEqual(
        failed(held),
        held.filter(({ node }) => node === owner.name),
      );
    });
  });

  test('a removal of lbd leaves the pods in their cgroups', async () => {
    await cluster.first.type('apt remove -y lbd');
    assert.doesNotMatch(await cluster.first.type('cat /proc/$(pidof etcd)/cgroup'), /^(?!.*kubepods).+$/m);
    await cluster.kubectl('-n kube-system exec etcd-node1 -- true');
  });
});
