import assert from 'node:assert/strict';
import type { StatusDocument } from '../../src/daemon/types.ts';
import type { PingLoss } from './clients/ping-loop.ts';
import { Cluster } from './cluster.ts';
import { reloaded } from './cluster-waits.ts';
import type { LabHost } from './lab/lab-host.ts';
import { labTimeMs } from './lab/lab-time.ts';
import { onNic } from './scenario.ts';
import { ApiEndpoint } from './stand-ins/api-endpoint.ts';
import { waitFor } from './wait.ts';

/** The first address of the pool, which the allocator has to skip. */
export const VIP = '10.77.0.200';
export const VIP6 = 'fd77::200';
/** A check passes until 1.1 s before its timeout and is sent every 0.8 s, so it outlasts a stall of 2 s. */
export const CHECK_TIMEOUT_MS = 4_000;
export const TOML = `
[[address]]
name = "control-plane"
v4 = "${VIP}"
v6 = "${VIP6}"
check = "https://:6443/readyz"
timeout = "${CHECK_TIMEOUT_MS / 1_000}s"
`;
/** In no subnet of a host. */
export const ROUTED = '203.0.113.9';
const ROUTED_TOML = `
[[address]]
name = "routed"
v4 = "${ROUTED}"
check = "https://:6443/readyz"
timeout = "${CHECK_TIMEOUT_MS / 1_000}s"
hosts = ["h1", "h2"]
`;

/** Three hosts without a kubeconfig that share a control plane VIP and a routed VIP. Each can run a stand-in API server. */
export class CheckedVip {
  readonly cluster: Cluster;
  readonly #servers = new Map<LabHost, ApiEndpoint>();

  private constructor(cluster: Cluster) {
    this.cluster = cluster;
  }

  /** Starts lbd on all hosts, and no API server. */
  static async start(): Promise<CheckedVip> {
    const cluster = await Cluster.start({ hosts: 3, toml: `${TOML}${ROUTED_TOML}` });
    await Promise.all(cluster.hosts.map((host) => cluster.startLbd(host, { kubeconfig: null })));
    await cluster.joined();
    return new CheckedVip(cluster);
  }

  server(host: LabHost): ApiEndpoint {
    const server = this.#servers.get(host);
    assert.ok(server);
    return server;
  }

  /** Gives the hosts a healthy API server, and waits until their checks pass. */
  async heal(hosts: readonly LabHost[] = this.cluster.hosts): Promise<void> {
    await Promise.all(
      hosts.map(async (host) => {
        const known = this.#servers.get(host);
        if (known !== undefined && known.process.exited === undefined) await known.answer('good');
        else this.#servers.set(host, await ApiEndpoint.start(host));
        await this.checkIs(host, 'passing');
      }),
    );
  }

  /** Waits until the check of the control plane VIP passes or fails on the host. */
  async checkIs(host: LabHost, state: 'passing' | 'failing'): Promise<void> {
    const fails = ({ services }: StatusDocument) => /fails on this host/.test(services[0]?.reason ?? '');
    await this.cluster.lbd(host).waitForStatus((status) => fails(status) === (state === 'failing'), {
      describe: `a ${state} check on ${host.name}`,
    });
  }

  /** Waits until the routed VIP is on the hosts of its table, or is not. */
  async routed(isThere: boolean): Promise<void> {
    for (const host of this.cluster.hosts.slice(0, 2))
      await onNic(host, ROUTED, isThere, undefined, 'kube-lb0');
  }

  /** The configuration without the IPv6 VIP and the routed one. */
  withoutSome(host: LabHost): string {
    return this.cluster.toml(host).replace(`v6 = "${VIP6}"\n`, '').replace(ROUTED_TOML, '');
  }

  async reload(toml: (host: LabHost) => string): Promise<void> {
    for (const host of this.cluster.hosts) await reloaded(this.cluster.lbd(host), toml(host));
  }

  /** Resolves with the pings to the VIP that are lost while `act` disturbs its owner. */
  async lossesDuring(act: (owner: LabHost) => Promise<unknown>): Promise<readonly PingLoss[]> {
    const owner = await this.cluster.ownerOf(VIP);
    const clients = await this.cluster.watch(VIP, { probeMs: 20, pingMs: 5 });
    const fromMs = labTimeMs();
    await act(owner);
    await clients.prober.firstAnswer(VIP, { sinceMs: labTimeMs() + 100 });
    return (await clients.stop(fromMs)).losses;
  }

  /** Waits until `former` logs a move from itself after its first `skipped` lines; resolves with the cause. */
  async whyMoved(former: LabHost, skipped: number): Promise<unknown> {
    const logs = () => this.cluster.lbd(former).logs.slice(skipped);
    const line = await waitFor(
      () => logs().find(({ event, from }) => event === 'gossip.moved' && from === former.name),
      { describe: `a move in the log of ${former.name}` },
    );
    return line['why'];
  }
}
