import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { Clients, SeenByClients } from '../../support/clients/clients.ts';
import { Cluster, macOf } from '../../support/cluster.ts';
import { agreedClaims, onlyOn, reloaded } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { onNic, SKIP, shown } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

/** For tests that wait until the kernel removes a VIP. lbd renews it after half of this time. */
const SHORT_LIFETIME_S = 6;
/** How long a test watches for a wrong move when no event would announce it. */
const WATCH_MS = 500;

/**
 * Three hosts that gossip, on real kernels: which host has a VIP after a fault of its owner. `make bench ONLY=ownership`
 * measures how long each failover takes.
 */
describe('a cluster of three hosts', { skip: SKIP }, () => {
  let cluster: Cluster;
  /** All faults affect this VIP: a new Service would have to wait for the Lease of an allocator that was killed. */
  let ip: string;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3 });
    await cluster.startAll();
    ({ ip } = await cluster.serve({ name: 'web' }));
  });
  after(() => cluster?.close());

  /** Watches the VIP while `act` disturbs its owner, and checks that two hosts never answer at once. */
  async function during(act: (owner: LabHost, clients: Clients) => Promise<void>): Promise<SeenByClients> {
    await cluster.settled();
    const owner = await cluster.ownerOf(ip);
    const clients = await cluster.watch(ip, { probeMs: 20 });
    const fromMs = labTimeMs();
    await act(owner, clients);
    const seen = await clients.stop(fromMs);
    assert.equal(seen.doubleMs, 0);
    return seen;
  }

  /** Waits until another host answers and `owner` has released the VIP; resolves with the new owner. */
  async function failover(owner: LabHost, clients: Clients): Promise<LabHost> {
    const { mac } = await clients.firstOther(macOf(owner), 0);
    await onNic(owner, ip, false);
    return cluster.hostOf(mac);
  }

  /** Checks that the VIP stays on `host` after its former owner has returned. */
  async function staysOn(host: LabHost): Promise<void> {
    await cluster.joined();
    await cluster.settled();
    await sleep(WATCH_MS);
    assert.deepEqual(await cluster.holders(ip), [host]);
  }

  async function shortenLifetime(owner: LabHost): Promise<void> {
    await cluster.lbd(owner).stop();
    await cluster.startLbd(owner, {
      toml: `[local]\nlifetime = "${SHORT_LIFETIME_S}s"\n${cluster.toml(owner)}`,
    });
    await cluster.joined();
    await waitFor(async () => ((await shown(owner, ip))?.valid_life_time ?? Infinity) <= SHORT_LIFETIME_S, {
      describe: `the restarted lbd to renew ${ip}`,
    });
  }

  test('one host owns the VIP of a Service, and all agree which', async () => {
    const owner = await cluster.ownerOf(ip);
    await cluster.settled();
    for (const host of cluster.hosts) {
      const { election } = await cluster.lbd(host).status();
      const known = election?.owners.find((one) => one.ip === ip);
      assert.equal(known?.owner, owner.name);
      assert.equal(known?.state, host === owner ? 'mine' : 'theirs');
      assert.equal(known?.epoch, 1);
      assert.notEqual(known?.heir, owner.name);
    }
  });

  test('the hosts monitor each other over IPv6 as long as there can be IPv6 VIPs', async () => {
    const segments = async (host: LabHost) =>
      (await cluster.lbd(host).status()).election?.segments.map(({ subnet }) => subnet).join();
    for (const host of cluster.hosts) assert.equal(await segments(host), '10.77.0.0/24');
    const pool = '\n[[pool]]\nname = "v6"\naddresses = ["fd77::200-fd77::220"]\n';
    for (const host of cluster.hosts) await cluster.lbd(host).reload(`${cluster.toml(host)}${pool}`);
    for (const host of cluster.hosts) {
      const describe = `IPv6 neighbours of ${host.name}`;
      await waitFor(async () => (await segments(host)) === '10.77.0.0/24,fd77::/64', { describe });
    }
    const spec = { ipFamilies: ['IPv6'], ipFamilyPolicy: 'SingleStack' };
    const { ip: ip6, owner } = await cluster.serve({ name: 'v6', spec });
    await cluster.settled();
    assert.match(ip6, /^fd77::2/);
    assert.deepEqual(await cluster.holders(ip6), [owner]);
    // A Service keeps its address without the pool, also when all hosts restart.
    for (const host of cluster.hosts) await reloaded(cluster.lbd(host), cluster.toml(host));
    for (const host of cluster.hosts) await cluster.lbd(host).stop();
    await cluster.startAll();
    for (const host of cluster.hosts) {
      await cluster
        .lbd(host)
        .waitForStatus(
          ({ election }) =>
            election?.segments.length === 2 && election.owners.some((one) => one.ip === ip6 && one.owner),
          { describe: `an owner of ${ip6} after the restart` },
        );
    }
    assert.deepEqual(await cluster.holders(ip6), [owner]);
  });

  test("no VIP moves when the owner's lbd is killed or stopped, and restarted within the lifetime", async () => {
    const claims = await agreedClaims(cluster);
    const { losses } = await during(async (owner) => {
      for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
        await cluster.lbd(owner).stop(signal);
        await cluster.startLbd(owner);
        await staysOn(owner);
      }
    });
    assert.deepEqual(losses, []);
    assert.deepEqual(await agreedClaims(cluster), claims);
  });

  test('an isolated owner releases the VIP, which fails over and does not move back', async () => {
    await during(async (owner, clients) => {
      await cluster.lab.segment().disconnect(owner);
      const next = await failover(owner, clients);
      await cluster.lab.segment().connect(owner);
      await staysOn(next);
    });
  });

  test('an owner whose cable is pulled releases the VIP and names the cause, and the VIP fails over', async () => {
    await during(async (owner, clients) => {
      await cluster.lab.segment().carrierDown(owner);
      const next = await failover(owner, clients);
      await cluster
        .lbd(owner)
        .waitForStatus(({ problems }) => problems.some(({ code }) => code === 'nic-without-carrier'), {
          describe: 'the lost carrier in the status',
        });
      await cluster.lab.segment().carrierUp(owner);
      await staysOn(next);
    });
  });

  test("the owner's kernel answers until the failover when its lbd is killed and not restarted", async () => {
    await during(async (owner, clients) => {
      await shortenLifetime(owner);
      await cluster.lbd(owner).stop('SIGKILL');
      assert.ok(await shown(owner, ip));
      const next = await failover(owner, clients);
      await cluster.startLbd(owner);
      await staysOn(next);
    });
  });

  test("a VIP fails over when the owner's lbd hangs and the VIP expires, and lbd accepts that when it resumes", async () => {
    await during(async (owner, clients) => {
      await shortenLifetime(owner);
      cluster.lbd(owner).kill('SIGSTOP');
      const next = await failover(owner, clients);
      cluster.lbd(owner).kill('SIGCONT');
      await staysOn(next);
    });
  });

  test('a VIP fails over while the API server is unreachable', async () => {
    const { apiServer } = cluster.lab;
    await apiServer.fault('refuseConnections');
    await apiServer.fault('dropConnections');
    for (const host of cluster.hosts) {
      await cluster.lbd(host).waitForStatus(({ kubernetes }) => !kubernetes.reachable, {
        describe: `the API server unreachable for ${host.name}`,
      });
    }
    await during(async (owner, clients) => {
      await cluster.lab.segment().disconnect(owner);
      await onlyOn(cluster, ip, await failover(owner, clients));
    });
  });
});
