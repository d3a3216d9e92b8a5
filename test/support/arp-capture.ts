import type { LabHost } from './lab/lab-host.ts';
import type { LabProcess } from './lab/lab-process.ts';
import { waitFor } from './wait.ts';

export type ArpFrame = {
  /** On the clock of `Date.now()`. */
  readonly atMs: number;
  readonly mac: string;
  /** As tcpdump prints it. */
  readonly text: string;
};

/** The ARP frames that arrive at a host of a lab. */
export class ArpCapture {
  readonly #tcpdump: LabProcess;

  private constructor(tcpdump: LabProcess) {
    this.#tcpdump = tcpdump;
  }

  static async start(host: LabHost): Promise<ArpCapture> {
    const options = ['--immediate-mode', '-tt', '-nle', '-s', '128', '-B', '16384'];
    const tcpdump = await host.spawn(['tcpdump', '-i', 'eth0', ...options, 'arp']);
    await tcpdump.waitForLine(/listening on/);
    return new ArpCapture(tcpdump);
  }

  /** The frames so far that one of the hosts sent and that match. */
  from(hosts: readonly LabHost[], match = /./): readonly ArpFrame[] {
    const macs = new Set(hosts.map((host) => host.nic('eth0').mac));
    return this.#tcpdump.lines.flatMap(({ text }) => {
      const [, at, mac = ''] = /^(\d+\.\d+) (\S+) >/.exec(text) ?? [];
      return macs.has(mac) && match.test(text) ? [{ atMs: Number(at) * 1_000, mac, text }] : [];
    });
  }

  /** Waits until the hosts have sent `count` ARP probes for the address. */
  async probed(hosts: readonly LabHost[], ip: string, count = 1): Promise<void> {
    await waitFor(() => this.from(hosts, new RegExp(`who-has ${ip} `)).length >= count, {
      describe: `${count} ARP probes for ${ip}`,
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#tcpdump.stop('SIGKILL');
  }
}
