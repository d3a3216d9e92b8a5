import assert from 'node:assert/strict';
import { Prober } from './clients/prober.ts';
import { Cluster } from './cluster.ts';
import type { LabHost } from './lab/lab-host.ts';
import type { LbdOptions } from './lab/lab-lbd.ts';
import { labTimeMs } from './lab/lab-time.ts';
import { load, objectsOf } from './turns/many-objects.ts';
import { sleep, waitFor } from './wait.ts';

const POOL = '10.77.128.0/17';
/** For the hosts to place 10,000 VIPs on a busy machine. */
const PLACED_WITHIN_MS = 300_000;
/** How many VIPs a client probes, and how often. */
const SAMPLE_COUNT = 20;
const PROBE_MS = 100;

export type ManyVipsOptions = {
  /** Default 3. */
  readonly hosts?: number;
  readonly lbd?: Partial<LbdOptions>;
};

export type StepResult = {
  /** The time until each VIP was on exactly one of the serving hosts. */
  readonly tookMs: number;
  /** How often a VIP left one of the serving hosts. */
  readonly removals: number;
  /** The longest time for which one of the sampled VIPs did not answer ARP. */
  readonly longestGapMs: number;
};

/** Hosts with `PATIENT_TIMERS`, and thousands of Services that each have a layer 2 VIP. */
export class ManyVipsLab implements AsyncDisposable {
  readonly cluster: Cluster;
  readonly #count: number;

  private constructor(cluster: Cluster, count: number) {
    this.cluster = cluster;
    this.#count = count;
  }

  /** Resolves when each VIP is on one host. */
  static async start(count: number, options: ManyVipsOptions = {}): Promise<ManyVipsLab> {
    const cluster = await Cluster.start({
      hosts: options.hosts ?? 3,
      segments: { lan: { v4: '10.77.0.0/16' } },
      pool: [POOL],
    });
    try {
      const { services, slices, nodes } = objectsOf({
        services: count,
        local: count,
        annotations: 0,
        nodes: 3,
      });
      const withoutExternalIps = services.map((service) => ({
        ...service,
        spec: { ...(service['spec'] as object), externalIPs: [] },
      }));
      for (const objects of [nodes, withoutExternalIps, slices]) await load(cluster.lab, objects);
      await Promise.all(cluster.hosts.map((host) => cluster.startLbd(host, options.lbd)));
      const lab = new ManyVipsLab(cluster, count);
      await lab.#placedOn(cluster.hosts);
      return lab;
    } catch (error) {
      await cluster.close();
      throw error;
    }
  }

  /** Runs `action`, and waits until the hosts in `serving` have all VIPs. Then watches them for another `watchMs`. */
  async step(
    serving: readonly LabHost[],
    watchMs: number,
    action: () => Promise<unknown>,
  ): Promise<StepResult> {
    const samples = this.#samples();
    await using prober = await Prober.start(this.cluster.client, {
      addresses: samples,
      intervalMs: PROBE_MS,
    });
    for (const ip of samples) await prober.firstAnswer(ip);
    const monitors = await Promise.all(
      serving.map((host) => host.monitor(['stdbuf', '-oL', 'ip', '-o', '-4', 'monitor', 'address'])),
    );
    const fromMs = labTimeMs();
    await action();
    await this.#placedOn(serving);
    const tookMs = labTimeMs() - fromMs;
    await sleep(watchMs);
    await this.#placedOn(serving);
    const window = { fromMs, toMs: labTimeMs() };
    await Promise.all(monitors.map((monitor) => monitor.stop('SIGKILL')));
    const changes = monitors.flatMap(({ lines }) => lines);
    return {
      tookMs,
      removals: changes.filter(({ text }) => /^Deleted .* inet 10\.77\./.test(text)).length,
      longestGapMs: Math.max(
        ...samples.map((ip) => prober.longestGap(ip, window)?.ms ?? window.toMs - fromMs),
      ),
    };
  }

  /** The one of `hosts` that has the most VIPs. */
  async busiestOf(hosts: readonly LabHost[]): Promise<LabHost> {
    const counts = await Promise.all(hosts.map(async (host) => (await vipsOn(host)).length));
    return hosts[counts.indexOf(Math.max(...counts))] ?? assert.fail('no hosts');
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster.close();
  }

  /** VIPs from all over the range that `objectsOf()` uses. */
  #samples(): readonly string[] {
    return Array.from({ length: SAMPLE_COUNT }, (_, sample) => {
      const index = Math.floor((sample * (this.#count - 1)) / (SAMPLE_COUNT - 1));
      return `10.77.${128 + (index >> 8)}.${index & 255}`;
    });
  }

  async #placedOn(hosts: readonly LabHost[]): Promise<void> {
    await waitFor(
      async () => {
        const vips = (await Promise.all(hosts.map(vipsOn))).flat();
        return vips.length === this.#count && new Set(vips).size === this.#count;
      },
      {
        describe: `each of ${this.#count} VIPs on one of ${hosts.map(({ name }) => name).join(', ')}`,
        timeoutMs: PLACED_WITHIN_MS,
        everyMs: 1_000,
      },
    );
  }
}

async function vipsOn(host: LabHost): Promise<readonly string[]> {
  const { stdout } = await host.run(['ip', '-o', 'addr', 'show', 'dev', 'eth0', 'to', POOL]);
  return stdout.match(/(?<=inet )[\d.]+/g) ?? [];
}
