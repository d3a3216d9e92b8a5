import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import {
  HOLD_DOWN_MS,
  RECOVERY_MS,
} from '../../../../../src/daemon/evidence/forwarding-test/conntrack-watch.ts';
import { FORGET_PROXY_MS } from '../../../../../src/daemon/evidence/forwarding-test/proxy-watch.ts';
import { ForwardingCluster, type HostModel, VIP } from './forwarding-cluster.ts';

const FULL = { conntrackShare: 1, refusesFlow: () => true };
const EMPTY = { conntrackShare: 0.1, refusesFlow: () => false };
/** In virtual time: until a full table counts, and until one that has room again no longer does. */
const [DETECTION_S, RECOVERY_S] = [17, RECOVERY_MS / 1_000 + 2];
const HOLD_DOWN_S = HOLD_DOWN_MS / 1_000;

async function atRest(t: TestContext, hosts: number, all?: Partial<HostModel>) {
  const cluster = new ForwardingCluster(t, hosts, all);
  cluster.addPods([0, hosts - 1]);
  await cluster.run(5);
  return cluster;
}

/** Refuses `refused` flows in a row, and then admits `admitted`. */
function refusing(refused: number, admitted: number): () => boolean {
  let flows = 0;
  return () => flows++ % (refused + admitted) < refused;
}

describe('a host whose conntrack table is full', () => {
  for (const hosts of [2, 10])
    test(`gives up all VIPs after 10 s, until a minute after it has room, with ${hosts} hosts`, async (t) => {
      const cluster = await atRest(t, hosts);
      cluster.set(0, FULL);
      assert.deepEqual(await cluster.run(9), []);
      await cluster.run(DETECTION_S - 9);
      assert.deepEqual([cluster.yielding(), cluster.yielding('Local')], [[0], [0]]);
      assert.deepEqual([cluster.handsOver(0, VIP), cluster.states[0]], [true, 'failing']);
      cluster.set(0, EMPTY);
      await cluster.run(RECOVERY_S - 10);
      assert.deepEqual(cluster.yielding(), [0]);
      await cluster.run(10);
      assert.deepEqual([cluster.yielding(), cluster.problems[0], cluster.states[0]], [[], [], 'proven']);
    });

  test('keeps a VIP whose pods are all on it, because a move would only end its UDP flows', async (t) => {
    const cluster = new ForwardingCluster(t, 3);
    cluster.addPods([0]);
    await cluster.run(5);
    cluster.set(0, { ...FULL, holdsVips: true });
    for (let second = 0; second < 60; second++) {
      await cluster.run(1);
      assert.equal(cluster.handsOver(0, VIP), false, `after ${second} s`);
    }
    assert.equal(cluster.states[0], 'failing');
  });

  test('keeps its VIPs if it is alone', async (t) => {
    const cluster = await atRest(t, 1);
    cluster.set(0, FULL);
    assert.deepEqual([await cluster.run(120), cluster.problems], [[], [['conntrack-full']]]);
  });

  for (const [what, all] of [
    ['with the usual rules', {}],
    ['with iptables-legacy', { hidesRules: true }],
  ] as const)
    test(`blames neither kube-proxy nor its firewall while pods change, ${what}`, async (t) => {
      const cluster = await atRest(t, 3, all);
      cluster.set(0, FULL);
      await cluster.run(DETECTION_S);
      cluster.replacePods([1]);
      cluster.watch(0).testSoon(['v4']);
      for (let second = 0; second < FORGET_PROXY_MS / 1_000 + 120; second++) {
        await cluster.tick();
        assert.deepEqual(cluster.problems, [['conntrack-full'], [], []]);
        assert.deepEqual([cluster.factsOf(0).kubeProxy, cluster.watch(0).lacksProxy], ['healthy', false]);
      }
    });

  test('is found by the silence of kube-proxy, if the count does not show it', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.set(0, { refusesFlow: () => true });
    assert.deepEqual([await cluster.run(25), cluster.problems[0]], [[0], ['conntrack-full']]);
  });

  test('takes no VIP back while the table stays near its limit', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.set(0, FULL);
    await cluster.run(DETECTION_S);
    cluster.set(0, { ...EMPTY, conntrackShare: 0.95 });
    await cluster.run(5 * RECOVERY_S);
    assert.deepEqual(cluster.yielding(), [0]);
  });

  for (const crashes of [false, true])
    test(`takes no VIP back when lbd ${crashes ? 'crashes' : 'restarts'}`, async (t) => {
      const cluster = await atRest(t, 3, { crashes });
      cluster.set(0, FULL);
      await cluster.run(DETECTION_S);
      cluster.restart(0);
      for (let second = 0; second < 2 * RECOVERY_S; second++, await cluster.tick())
        assert.deepEqual(cluster.yielding(), [0]);
      assert.deepEqual(cluster.problems[0], ['conntrack-full']);
    });

  for (const [when, all] of [
    ['verify_forwarding is off', { isEnabled: false }],
    ['Cilium replaces kube-proxy', { hasCilium: true, runsKubeProxy: false }],
  ] as const)
    test(`only reports that if ${when}`, async (t) => {
      const cluster = await atRest(t, 3, all);
      cluster.set(0, FULL);
      assert.deepEqual([await cluster.run(60), cluster.problems[0]], [[], ['conntrack-full']]);
      assert.equal(cluster.factsOf(0).failsProbesV4, undefined);
    });
});

describe('after a table was full', () => {
  async function afterFullTable(t: TestContext) {
    const cluster = await atRest(t, 3);
    cluster.set(0, FULL);
    await cluster.run(DETECTION_S + 5);
    cluster.set(0, EMPTY);
    await cluster.run(RECOVERY_S);
    return cluster;
  }

  for (const host of [0, 1])
    test(`host ${host} keeps its VIPs with a full one, but gets no optional move`, async (t) => {
      const cluster = await afterFullTable(t);
      await cluster.run(HOLD_DOWN_S - 200);
      cluster.set(host, FULL);
      assert.deepEqual([await cluster.run(400), cluster.problems[host]], [[], ['conntrack-full']]);
      assert.equal(cluster.knownObjectionTo(2, host), 'no-new-flows');
    });

  test('a host remembers that across its own reboot, although the other one is gone', async (t) => {
    const cluster = await afterFullTable(t);
    cluster.set(0, { isAlive: false });
    cluster.set(1, { boot: 'second' });
    cluster.restart(1);
    await cluster.run(150);
    cluster.set(1, FULL);
    assert.deepEqual([await cluster.run(60), cluster.problems[1]], [[], ['conntrack-full']]);
  });

  test('a host gives its VIPs up again an hour later', async (t) => {
    const cluster = await afterFullTable(t);
    await cluster.run(HOLD_DOWN_S);
    cluster.set(1, FULL);
    assert.deepEqual(await cluster.run(DETECTION_S), [1]);
  });
});

describe('clients that fill the table of each host that gets their traffic', () => {
  /** For longer than the hold-down, with restarts of lbd. `receivers` is called once a second. An entry outlives its client by 30 s. */
  async function overload(cluster: ForwardingCluster, receivers: () => readonly number[], fillS: number) {
    const loads = cluster.hosts.map(() => 0);
    for (let second = 0; second < HOLD_DOWN_S + 600; second++) {
      const loaded = receivers();
      for (const [host, load] of loads.entries()) {
        // Hosts differ in size.
        const change = loaded.includes(host) ? 1 / (fillS + 3 * host) : -1 / 30;
        const share = Math.max(0, Math.min(1, load + change));
        loads[host] = share;
        cluster.set(host, { conntrackShare: share, refusesFlow: () => share === 1 });
      }
      if (second % 200 === 100) cluster.restart(Math.floor(second / 200) % loads.length);
      await cluster.tick();
    }
  }

  for (const hosts of [1, 2, 10])
    for (const fillS of [1, 300]) {
      const setup = `with ${hosts} hosts that fill in ${fillS} s`;

      test(`move a layer 2 VIP at most once, ${setup}`, async (t) => {
        const cluster = await atRest(t, hosts);
        const owners = [0];
        const receivers = () => {
          const owner = owners.at(-1) ?? assert.fail();
          if (cluster.handsOver(owner, VIP)) owners.push((owner + 1) % hosts);
          return owners.slice(-1);
        };
        await overload(cluster, receivers, fillS);
        assert.deepEqual(owners, hosts === 1 ? [0] : [0, 1]);
      });

      test(`make each host withdraw a route at most once, ${setup}`, async (t) => {
        const cluster = await atRest(t, hosts);
        cluster.delaysGossip = true;
        const withdrawals: number[] = [];
        let before: readonly number[] = [];
        const receivers = () => {
          const yielding = cluster.yielding();
          withdrawals.push(...yielding.filter((host) => !before.includes(host)));
          before = yielding;
          return [...cluster.hosts.keys()].filter((host) => !yielding.includes(host));
        };
        await overload(cluster, receivers, fillS);
        assert.deepEqual([withdrawals.length > 0, withdrawals], [hosts > 1, [...new Set(withdrawals)]]);
        assert.deepEqual(before, []);
      });
    }
});

describe('no VIP moves, and there is only a warning', () => {
  const cases: readonly (readonly [string, Partial<HostModel>])[] = [
    ['the kernel evicts entries at the limit', {}],
    ['it refuses two of three flows', { refusesFlow: refusing(2, 1) }],
    ['it refuses all flows for seconds at a time', { refusesFlow: refusing(20, 2) }],
    ['a firewall drops the test flows', { dropsTestFlows: true }],
  ];
  for (const [when, fault] of cases)
    test(`if ${when}`, async (t) => {
      const cluster = await atRest(t, 3);
      cluster.set(0, { conntrackShare: 1, ...fault });
      await cluster.run(6);
      for (let second = 0; second < 300; second++) {
        assert.deepEqual([await cluster.run(1), cluster.problems[0]], [[], ['conntrack-nearly-full']]);
        assert.equal(cluster.factsOf(0).kubeProxy, 'healthy');
      }
    });
});

test('the warning begins at 80% and ends below 70%, and no flow is tested meanwhile', async (t) => {
  const cluster = await atRest(t, 2);
  const warns = [];
  for (const conntrackShare of [0.79, 0.8, 0.89, 0.7, 0.69, 0.79]) {
    cluster.set(0, { conntrackShare });
    await cluster.run(15);
    warns.push(cluster.problems[0]?.includes('conntrack-nearly-full'));
  }
  assert.deepEqual([warns, cluster.counts.testFlows], [[false, true, true, true, false, false], 0]);
});

test('a kube-proxy that has exited is still reported, also beside a table at its limit', async (t) => {
  const cluster = await atRest(t, 3);
  cluster.set(0, { runsKubeProxy: false, dropsTestFlows: true });
  cluster.set(1, { runsKubeProxy: false, conntrackShare: 1 });
  await cluster.run(40);
  assert.deepEqual(cluster.problems, [['kube-proxy-down'], ['conntrack-nearly-full', 'kube-proxy-down'], []]);
});
