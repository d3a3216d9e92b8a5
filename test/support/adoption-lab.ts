import assert from 'node:assert/strict';
import { fileURLToPath } from 'node:url';
import type { PredecessorStatus, StatusDocument } from '../../src/daemon/types.ts';
import type { Compat } from '../../src/lib/compat.ts';
import { LongConnections } from './clients/long-connections.ts';
import { Cluster } from './cluster.ts';
import { setEndpoints } from './endpoints.ts';
import type { LabHost } from './lab/lab-host.ts';
import type { LabProcess } from './lab/lab-process.ts';
import { Nodes } from './stand-ins/kube-proxy.ts';
import { waitForEqual } from './wait-equal.ts';

const SPEAKER = fileURLToPath(new URL('./stand-ins/metallb/speaker-program.ts', import.meta.url));
const POOL = ['10.77.0.200-10.77.0.220', 'fd77::200-fd77::220'];

/** Three nodes with Services to which another load balancer has given layer 2 VIPs. lbd is not running yet. */
export class AdoptionLab {
  readonly cluster: Cluster;
  readonly #vips: readonly string[];
  readonly #speakers = new Map<LabHost, LabProcess>();

  private constructor(cluster: Cluster, vips: readonly string[]) {
    this.cluster = cluster;
    this.#vips = vips;
  }

  static async start(project: Compat[number], vips: readonly string[]): Promise<AdoptionLab> {
    const gossip = () => 'port = 7948\nkey_file = "/etc/lbd/gossip.keys"';
    const toml = `[kubernetes]\ncompat = ["${project}"]`;
    const lab = new AdoptionLab(await Cluster.start({ hosts: 3, pool: POOL, toml, gossip }), vips);
    await using onError = new AsyncDisposableStack();
    onError.use(lab);
    await lab.#createServices();
    onError.move();
    return lab;
  }

  async #createServices(): Promise<void> {
    const { hosts, lab } = this.cluster;
    const keys = await this.cluster.writeKeys(lab.host('h1'), '/etc/lbd/gossip.keys');
    for (const host of hosts.slice(1)) await host.writeFile('/etc/lbd/gossip.keys', keys);
    await this.cluster.createNodes();
    const nodes = await Nodes.start(hosts);
    await nodes.serve(Object.fromEntries(this.#vips.map((ip) => [ip, 'Local'])));
    for (const [index, ip] of this.#vips.entries()) {
      const [name, family] = [`web${index}`, ip.includes(':') ? 'IPv6' : 'IPv4'] as const;
      await lab.api.createService({ name, spec: { externalTrafficPolicy: 'Local', ipFamilies: [family] } });
      const path = `/api/v1/namespaces/default/services/${name}/status?fieldManager=controller`;
      const status = { loadBalancer: { ingress: [{ ip }] } };
      await lab.api.expect('PATCH', path, { status }, 'application/merge-patch+json');
      await setEndpoints(lab.api, name, hosts, family);
    }
  }

  /** Makes a stand-in for MetalLB's speaker on the host answer for exactly these VIPs. */
  async speak(name: string, vips: readonly string[]): Promise<void> {
    const host = this.cluster.lab.host(name);
    const speaker = this.#speakers.get(host) ?? (await host.spawn([process.execPath, SPEAKER, host.ip]));
    if (!this.#speakers.has(host)) await speaker.waitForLine(/started/);
    this.#speakers.set(host, speaker);
    speaker.write(
      `${JSON.stringify({ layer2: Object.fromEntries(vips.map((ip) => [ip, '1'])), routed: [] })}\n`,
    );
  }

  /** Opens connections to all VIPs. The returned function asserts that they still work. */
  async connect(): Promise<() => Promise<unknown>> {
    const { client } = this.cluster;
    const open = await Promise.all(this.#vips.map((ip) => LongConnections.open(client, ip, 3)));
    return async () => {
      // Use the MAC that answers now.
      await client.ipBatch(this.#vips.map((ip) => `neighbour flush to ${ip}`));
      return Promise.all(open.map((connections) => connections.closeAndAssert()));
    };
  }

  async expectOnAllHosts<Value>(read: (status: StatusDocument) => Value, expected: Value): Promise<void> {
    for (const host of this.cluster.hosts)
      await waitForEqual(
        async () => read(await this.cluster.lbd(host).status()),
        expected,
        `the status of ${host.name}`,
      );
  }

  /** Waits until all hosts are healthy, and report that the VIPs are in these states. Without states, no migration is shown. */
  expectHealthy(states?: readonly PredecessorStatus['state'][]): Promise<void> {
    return this.expectOnAllHosts(
      ({ problems, migration, election }) => ({
        problems: problems.map(({ text }) => text),
        missing: migration?.missing,
        states: this.#vips.map((ip) => election?.owners.find((owner) => owner.ip === ip)?.predecessor?.state),
      }),
      { problems: [], missing: states && [], states: this.#vips.map((_, index) => states?.[index]) },
    );
  }

  owners(): Promise<readonly string[]> {
    return Promise.all(this.#vips.map(async (ip) => (await this.cluster.ownerOf(ip)).name));
  }

  async assertNoWarningEvents(): Promise<void> {
    const { body } = await this.cluster.lab.api.expect(
      'GET',
      '/apis/events.k8s.io/v1/namespaces/default/events',
    );
    const events = body['items'] as readonly { readonly type: string; readonly note: string }[];
    assert.deepEqual(
      events.flatMap(({ type, note }) => (type === 'Warning' ? note : [])),
      [],
    );
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster.close();
  }
}
