import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { macOf } from '../../support/cluster.ts';
import { answersPing } from '../../support/cluster-waits.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { LabApiServer } from '../../support/lab/lab-api-server.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { addressOf, BINARY, inState, POOL, SKIP, shown, VIP } from '../../support/scenario.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { waitFor } from '../../support/wait.ts';

const SEPARATE_POOL = ['10.77.0.230-10.77.0.239'];

/** A cluster of two hosts. It knows nothing of the other cluster in the network. */
class Neighbour {
  readonly server: LabApiServer;
  readonly hosts: readonly [LabHost, LabHost];
  readonly #lab: Lab;
  readonly #daemons = new Map<LabHost, Lbd>();

  private constructor(lab: Lab, server: LabApiServer, hosts: readonly [LabHost, LabHost]) {
    this.#lab = lab;
    this.server = server;
    this.hosts = hosts;
  }

  static async start(lab: Lab, name: string): Promise<Neighbour> {
    const server = await LabApiServer.start(lab.host(`${name}-api`), { directory: `/run/lab/${name}` });
    const cluster = new Neighbour(lab, server, [lab.host(`${name}1`), lab.host(`${name}2`)]);
    await Promise.all(cluster.hosts.map((host) => cluster.#startLbd(host)));
    return cluster;
  }

  /** Resolves when lbd has joined the other host. */
  async #startLbd(host: LabHost): Promise<void> {
    const kubeconfig = await this.server.kubeconfig();
    const lbd = await this.#lab.startLbd(host, { binary: BINARY, kubeconfig, toml: this.#toml(host, POOL) });
    this.#daemons.set(host, lbd);
    await lbd.waitForStatus(
      ({ election }) => election?.members.filter(({ state }) => state === 'alive').length === 2,
      { describe: `${host.name} to see both hosts` },
    );
  }

  async usePool(pool: readonly string[]): Promise<void> {
    for (const [host, lbd] of this.#daemons) await lbd.reload(this.#toml(host, pool));
  }

  #toml(host: LabHost, pool: readonly string[]): string {
    const seeds = this.hosts.filter((other) => other !== host).map(({ ip }) => ip);
    return `[gossip]\ninsecure = true\nseeds = ${JSON.stringify(seeds)}\n${PATIENT_TIMERS}\n[[pool]]\nname = "default"\naddresses = ${JSON.stringify(pool)}\n`;
  }

  /** Waits until one of the hosts has the address. */
  owner(ip: string): Promise<LabHost> {
    return waitFor(
      async () => {
        for (const host of this.hosts) if ((await shown(host, ip)) !== undefined) return host;
        return undefined;
      },
      { describe: `${ip} on ${this.hosts.map(({ name }) => name).join(' or ')}` },
    );
  }

  lbd(host: LabHost): Lbd {
    const lbd = this.#daemons.get(host);
    assert.ok(lbd);
    return lbd;
  }
}

/** Drops ARP between hosts of different clusters, until the returned function is called. */
async function deafen(lab: Lab, [one, other]: readonly [Neighbour, Neighbour]): Promise<() => Promise<void>> {
  const pairs = one.hosts.flatMap((from) =>
    other.hosts.flatMap((to) => [
      { from, to },
      { from: to, to: from },
    ]),
  );
  const faults = await Promise.all(
    pairs.map((pair) => lab.segment().drop({ ...pair, match: 'ether type arp' })),
  );
  return async () => {
    for (const fault of faults) await fault.remove();
  };
}

describe('two clusters with the same pool in one network', { skip: SKIP }, () => {
  test('name each other when both allocate the same address at once, and their advice resolves the conflict', async () => {
    const names = ['a-api', 'a1', 'a2', 'b-api', 'b1', 'b2', 'client'];
    await using lab = await createLab({ hosts: Object.fromEntries(names.map((name) => [name, {}])) });
    const clusters = await Promise.all([Neighbour.start(lab, 'a'), Neighbour.start(lab, 'b')]);
    // Drop ARP first, so that both clusters have the address before either receives an announcement of the other.
    const listen = await deafen(lab, clusters);
    const addresses = await Promise.all(
      clusters.map(async ({ server: { client } }) => {
        await client.createService({ name: 'web' });
        return (await client.waitForAddresses('web')).addresses;
      }),
    );
    assert.deepEqual(addresses, [[VIP], [VIP]]);
    const [first, second] = await Promise.all(clusters.map((cluster) => cluster.owner(VIP)));
    assert.ok(first && second);
    await listen();
    // On a slow machine, lbd has sent its last announcement by now.
    for (const host of [first, second])
      await host.spawn(['arping', '-q', '-c', '1', '-i', 'eth0', '-S', VIP, '-U', VIP]);
    await Promise.all([isTold(clusters[0], first, second), isTold(clusters[1], second, first)]);

    await clusters[0]
      .lbd(first)
      .waitForStatus((status) => (addressOf(status, VIP)?.announcements ?? 0) >= 5, {
        describe: `${first.name} to have announced ${VIP}`,
      });
    // A client that has cached a host of the second cluster and does not send ARP requests for an hour, as routers do.
    const client = lab.host('client');
    await client.run(['sh', '-c', 'echo 3600000 >/proc/sys/net/ipv4/neigh/eth0/base_reachable_time_ms']);
    await client.ipBatch([`neigh replace ${VIP} lladdr ${macOf(second)} dev eth0 nud reachable`]);

    await clusters[1].usePool(SEPARATE_POOL);
    const [another = ''] = SEPARATE_POOL[0]?.split('-') ?? [];
    const { client: api } = clusters[1].server;
    await api.patchService('web', { metadata: { annotations: { 'lbd.io/addresses': another } } });
    await api.waitForService('web', (service) => addressesOf(service).join() === another);
    const third = await clusters[1].owner(another);
    await answersPing(client, another);
    assert.equal(await macSeen(client, another), macOf(third));

    // The conflict is over when the other host has left the probes unanswered. The client may learn the right MAC before that,
    // because lbd also announces its addresses after a pause.
    const isOver = async () =>
      addressOf(await clusters[0].lbd(first).status(), VIP)?.state === 'held' &&
      (await macSeen(client, VIP)) === macOf(first);
    await waitFor(isOver, {
      describe: `${first.name} to have ${VIP} alone, and the client to know it`,
      // lbd probes for the other machine only every 20 s.
      timeoutMs: 120_000,
      everyMs: 250,
    });
    await answersPing(client, VIP);
    assert.deepEqual(addressesOf(await clusters[0].server.client.getService('web')), [VIP]);
    assert.equal(await shown(second, VIP), undefined);
  });
});

/** Checks that status and an Event of the cluster name the other machine and say what to do. */
async function isTold(cluster: Neighbour, owner: LabHost, other: LabHost): Promise<void> {
  const advice = new RegExp(
    `${macOf(other)}.* uses .*separate the pools.*request a different VIP.*lbd.io/addresses`,
  );
  const { reason } = await inState(cluster.lbd(owner), VIP, 'conflict');
  assert.match(reason ?? '', advice);
  assert.match((await cluster.lbd(owner).lbctl(['status'])).stdout, advice);
  await waitFor(
    async () =>
      (await cluster.server.client.eventsOf('web')).some(
        (text) => /^AddressConflict/.test(text) && advice.test(text),
      ),
    { describe: `an Event that names ${other.name}`, everyMs: 50 },
  );
}

async function macSeen(host: LabHost, ip: string): Promise<string | undefined> {
  const { stdout } = await host.run(['ip', '-j', 'neigh', 'show', 'to', ip, 'dev', 'eth0']);
  const [neighbour] = JSON.parse(stdout) as readonly { readonly lladdr?: string }[];
  return neighbour?.lladdr;
}
