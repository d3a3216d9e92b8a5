import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { LbdError } from '../../../src/lib/errors.ts';
import { IS_ROOTLESS } from '../real-root.ts';
import { waitFor } from '../wait.ts';
import { type Entrance, LabProcess, type RunOptions, type RunResult, runInside } from './lab-process.ts';
import { firstOfFamily, type HostPlan, type Nic, nicCommands, routeCommands } from './lab-topology.ts';

/** The functions of the lab that a host needs. */
export type HostCables = {
  /** Starts the host's PID 1 and resolves with its real pid. */
  boot(name: string): Promise<number>;
  /** Resolves when the host's PID 1 has ended. */
  gone(name: string): Promise<void>;
  /** Joins `nic` of the host whose PID 1 is `pid` to its segment. */
  plug(nic: Nic, pid: number): Promise<void>;
  /** Removes the cable; the interface in the host goes with it. */
  unplug(nic: Nic): Promise<void>;
  readonly environment: Readonly<Record<string, string>>;
};

/** One host of a lab. File names are paths on the host. */
export class LabHost {
  readonly name: string;
  readonly plan: HostPlan;
  readonly #cables: HostCables;
  #pid: number | undefined;
  readonly #spawned: LabProcess[] = [];

  constructor(plan: HostPlan, cables: HostCables, pid: number) {
    this.name = plan.name;
    this.plan = plan;
    this.#cables = cables;
    this.#pid = pid;
  }

  /** The real pid of the host's PID 1: killing it is like a power failure. Throws while the host is off. */
  get pid(): number {
    if (this.#pid === undefined) throw new LbdError('lab.host-off', `host ${this.name} is powered off`);
    return this.#pid;
  }

  /** The first configured v4 address of the host; throws when it has none. */
  get ip(): string {
    return this.#configured('v4');
  }

  get ip6(): string {
    return this.#configured('v6');
  }

  /** A command for people, which enters the host from a shell of the lab's user while the lab runs. */
  get enterCommand(): string {
    const user = IS_ROOTLESS ? ' --user --preserve-credentials' : '';
    return `nsenter --target ${this.pid}${user} --net --mount --uts --ipc --pid`;
  }

  get entrance(): Entrance {
    return {
      name: this.name,
      kind: 'host',
      pid: this.pid,
      env: { ...this.#cables.environment, HOME: `/run/lab/hosts/${this.name}/home` },
    };
  }

  nic(name: string): Nic {
    const nic = this.plan.nics.find((candidate) => candidate.name === name);
    if (nic === undefined) throw new LbdError('lab.unknown', `host ${this.name} has no NIC ${name}`);
    return nic;
  }

  /** Runs a command to its end; throws `LabCommandError` when it fails, unless `mayFail`. */
  run(argv: readonly string[], options?: RunOptions): Promise<RunResult> {
    return runInside(this.entrance, argv, options);
  }

  /** Starts a command in the background. It ends with the lab at the latest. */
  async spawn(argv: readonly string[], options?: RunOptions): Promise<LabProcess> {
    const spawned = await LabProcess.start(this.entrance, argv, options);
    this.#spawned.push(spawned);
    return spawned;
  }

  /** Starts a command that follows the kernel, such as `ip monitor`. Resolves when it is told of all changes. */
  async monitor(argv: readonly string[]): Promise<LabProcess> {
    const monitor = await this.spawn(argv);
    const proc = `/proc/${monitor.pid}`;
    await waitFor(
      async () => {
        const inside = /^NSpid:.*\t(\d+)$/m.exec(await readFile(`${proc}/status`, 'utf8'))?.[1];
        // The columns are: address, protocol (0 is rtnetlink), port, groups of changes.
        const listens = new RegExp(`^\\S+ 0 +${inside} +(?!0+ )`, 'm');
        return listens.test(await readFile(`${proc}/net/netlink`, 'utf8'));
      },
      { describe: `\`${argv.join(' ')}\` to follow the kernel` },
    );
    return monitor;
  }

  /** Continues all stopped processes, because the end of a stopped process is never reported. */
  wake(): void {
    for (const spawned of this.#spawned) spawned.kill('SIGCONT');
  }

  /** Several `ip` commands at once, without the word `ip`. */
  async ipBatch(commands: readonly string[]): Promise<void> {
    await this.run(['ip', '-batch', '-'], { stdin: `${commands.join('\n')}\n` });
  }

  /** The path that a process outside of the lab uses for `path` on the host, for files and unix sockets. */
  outside(path: string): string {
    return join(`/proc/${this.pid}/root`, path);
  }

  async writeFile(path: string, content: string | Uint8Array, mode = 0o600): Promise<void> {
    await mkdir(dirname(this.outside(path)), { recursive: true });
    await writeFile(this.outside(path), content, { mode });
  }

  readFile(path: string): Promise<string> {
    return readFile(this.outside(path), 'utf8');
  }

  /** Sets the NIC administratively down, like `ip link set down`: the kernel drops routes and v6 addresses. */
  async linkDown(nicName = 'eth0'): Promise<void> {
    await this.ipBatch([`link set ${nicName} down`]);
  }

  /** Sets the NIC up again, with the addresses and routes that a network manager would restore. */
  async linkUp(nicName = 'eth0'): Promise<void> {
    await this.ipBatch([...nicCommands(this.nic(nicName)), ...routeCommands(this.plan)]);
  }

  /** Removes what a test left on the NIC, and gives it its own addresses and routes again. Forgets all neighbours. */
  async resetNic(nicName = 'eth0'): Promise<void> {
    const own = [...nicCommands(this.nic(nicName)), ...routeCommands(this.plan)];
    await this.ipBatch([`addr flush dev ${nicName}`, ...own, 'neigh flush all']);
  }

  /** Takes the NIC out of the host, as when its driver is unloaded. */
  async removeNic(nicName = 'eth0'): Promise<void> {
    await this.#cables.unplug(this.nic(nicName));
  }

  /** Puts a removed NIC back, with another interface index and the same addresses. */
  async restoreNic(nicName = 'eth0'): Promise<void> {
    await this.#cables.plug(this.nic(nicName), this.pid);
    await this.linkUp(nicName);
  }

  /** Gives the NICs their addresses, and the host its sysctls and routes. */
  async configure(): Promise<void> {
    for (const [key, value] of Object.entries(this.plan.sysctls)) {
      await this.run(['sh', '-c', 'echo "$2" >"/proc/sys/$1"', 'sh', key.replaceAll('.', '/'), value]);
    }
    const commands = [...this.plan.nics.flatMap(nicCommands), ...routeCommands(this.plan)];
    if (commands.length > 0) await this.ipBatch(commands);
  }

  /** Power failure: every process of the host is killed and its NICs are gone. /etc and /var/lib/lbd remain. */
  async powerOff(): Promise<void> {
    const gone = this.#cables.gone(this.name);
    process.kill(this.pid, 'SIGKILL');
    this.#pid = undefined;
    await gone;
    // Remove the cables explicitly: the kernel removes those of an ended namespace only later.
    for (const nic of this.plan.nics) await this.#cables.unplug(nic);
  }

  async powerOn(): Promise<void> {
    const pid = await this.#cables.boot(this.name);
    this.#pid = pid;
    for (const nic of this.plan.nics) await this.#cables.plug(nic, pid);
    await this.configure();
  }

  #configured(family: 'v4' | 'v6'): string {
    for (const nic of this.plan.nics) {
      const address = firstOfFamily(nic.addresses, family);
      if (address !== undefined) return address;
    }
    throw new LbdError('lab.unknown', `host ${this.name} has no ${family} address`);
  }
}
