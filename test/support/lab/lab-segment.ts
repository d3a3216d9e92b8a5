import { LbdError } from '../../../src/lib/errors.ts';
import type { LabHost } from './lab-host.ts';
import { type Entrance, runInside } from './lab-process.ts';
import type { Segment } from './lab-topology.ts';

export type DropOptions = {
  /** Only frames from this host; default: from any. */
  readonly from?: LabHost;
  /** Only frames to this host; default: to any. */
  readonly to?: LabHost;
  /** An nftables match of the bridge family, such as `udp dport 7946` or `ether type arp`; default: all frames. */
  readonly match?: string;
  /** How many of 100 frames are lost, at random. Default 100. */
  readonly percent?: number;
};

/** An active fault; `remove()` ends it. */
export type Fault = { remove(): Promise<void> } & AsyncDisposable;

/** One broadcast domain of a lab, with fault injection. */
export class LabSegment {
  readonly name: string;
  readonly segment: Segment;
  readonly #switch: Entrance;
  /** The switch's ends of all cables of this segment. */
  readonly #allPorts: readonly string[];

  constructor(segment: Segment, switchEntrance: Entrance, hosts: readonly LabHost[]) {
    this.name = segment.name;
    this.segment = segment;
    this.#switch = switchEntrance;
    this.#allPorts = hosts.flatMap((host) => portsOn(host, segment));
  }

  /**
   * Blocks all frames between `host` and the others. Its NIC keeps its carrier.
   *
   * The switch drops the frames of ports in group 1 (`lab-init.sh`). Disabling the bridge port would not last: the kernel enables
   * it again at the next link event, and it delivers those asynchronously.
   */
  async disconnect(host: LabHost): Promise<void> {
    await this.#eachPort(host, (port) => ['ip', 'link', 'set', port, 'group', '1']);
  }

  async connect(host: LabHost): Promise<void> {
    await this.#eachPort(host, (port) => ['ip', 'link', 'set', port, 'group', '0']);
  }

  /** Pulls the cable: the NIC of `host` loses its carrier. */
  async carrierDown(host: LabHost): Promise<void> {
    await this.#eachPort(host, (port) => ['ip', 'link', 'set', port, 'down']);
  }

  async carrierUp(host: LabHost): Promise<void> {
    await this.#eachPort(host, (port) => ['ip', 'link', 'set', port, 'up']);
  }

  /** Drops frames between hosts until the fault is removed. Several faults can be active at once. */
  async drop(options: DropOptions): Promise<Fault> {
    const percent = options.percent ?? 100;
    const rule = [
      `iifname ${portSet(options.from === undefined ? this.#allPorts : this.#ports(options.from))}`,
      ...(options.to === undefined ? [] : [`oifname ${portSet(this.#ports(options.to))}`]),
      ...(options.match === undefined ? [] : [options.match]),
      ...(percent === 100 ? [] : [`numgen random mod 100 < ${percent}`]),
      'drop',
    ].join(' ');
    const added = await runInside(this.#switch, ['nft', '-e', '-a', '-f', '-'], {
      stdin: `add rule bridge faults forward ${rule}\n`,
    });
    const handle = /# handle (\d+)/.exec(added.stdout)?.[1];
    if (handle === undefined) throw new LbdError('lab.fault', `nft printed no handle: ${added.stdout}`);
    let removed: Promise<unknown> | undefined;
    const remove = async () => {
      removed ??= runInside(this.#switch, ['nft', `delete rule bridge faults forward handle ${handle}`]);
      await removed;
    };
    return { remove, [Symbol.asyncDispose]: remove };
  }

  async #eachPort(host: LabHost, argv: (port: string) => readonly string[]): Promise<void> {
    for (const port of this.#ports(host)) await runInside(this.#switch, argv(port));
  }

  #ports(host: LabHost): readonly string[] {
    const ports = portsOn(host, this.segment);
    if (ports.length === 0) {
      throw new LbdError('lab.unknown', `host ${host.name} has no NIC on segment ${this.name}`);
    }
    return ports;
  }
}

function portsOn(host: LabHost, segment: Segment): readonly string[] {
  return host.plan.nics.filter((nic) => nic.segment === segment.name).map((nic) => nic.port);
}

function portSet(ports: readonly string[]): string {
  return `{ ${ports.map((port) => `"${port}"`).join(', ')} }`;
}
