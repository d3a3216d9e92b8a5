import type { StatusDocument } from '../../../../src/daemon/types.ts';
import type { LogLine } from '../../../support/lab/lab-lbd.ts';
import type { RunResult } from '../../../support/lab/lab-process.ts';
import { waitFor } from '../../../support/wait.ts';
import type { Machine, MachineRunOptions } from '../machine.ts';

/** Long enough for an emulated machine on a busy host. */
export const SLOWLY = { timeoutMs: 600_000, everyMs: 2_000 };

/** A node with lbd, kube-proxy and one pod, in namespaces of an emulated machine (`ipvs-node`). */
export class IpvsNode {
  readonly name: string;
  readonly ip: string;
  readonly ip6: string;
  readonly mac: string;
  readonly podIps: { readonly IPv4: string; readonly IPv6: string };
  readonly podCidrs: readonly string[];
  readonly #machine: Machine;
  readonly #number: number;
  readonly #files: string;

  constructor(machine: Machine, number: number) {
    this.name = `n${number}`;
    this.ip = `10.77.0.11${number}`;
    this.ip6 = `fd77::11${number}`;
    this.mac = `02:1b:d1:00:01:0${number}`;
    this.podIps = { IPv4: `10.244.${number}.2`, IPv6: `fd24:${number}::2` };
    this.podCidrs = [`10.244.${number}.0/24`, `fd24:${number}::/64`];
    this.#machine = machine;
    this.#number = number;
    this.#files = `/run/nodes/${this.name}`;
  }

  async power(state: 'on' | 'off'): Promise<void> {
    await this.#machine.run(`ipvs-node ${state} ${this.#number}`, SLOWLY);
  }

  /** `command` is one command line, without pipes. */
  run(command: string, options?: MachineRunOptions): Promise<RunResult> {
    return this.#machine.run(`ipvs-node run ${this.#number} ${command}`, { ...SLOWLY, ...options });
  }

  async output(command: string): Promise<string> {
    return (await this.run(command)).stdout.trimEnd();
  }

  inPod(command: string): Promise<string> {
    return this.#machine.output(`ipvs-node pod ${this.#number} ${command}`, SLOWLY);
  }

  /** Resolves when lbd has started. */
  async startLbd(): Promise<void> {
    await this.#start('lbd', 'run', -10);
    await this.#repeat(`grep -q daemon.started ${this.#files}/lbd.log`);
  }

  /** Resolves when kube-proxy has synced both IP families. */
  async startProxy(): Promise<void> {
    await this.#start('kube-proxy', `--config /etc/kube-proxy.json --hostname-override ${this.name}`, 0);
    const synced = '^kubeproxy_sync_proxy_rules_last_timestamp_seconds{.*} [1-9]';
    await this.#repeat(`[ $(curl -s http://127.0.0.1:10249/metrics | grep -c "${synced}") = 2 ]`);
  }

  /** Resolves when the program has exited. */
  async stop(program: 'lbd' | 'kube-proxy', signal: 'TERM' | 'KILL' = 'TERM'): Promise<void> {
    const script = `pid=$(<${this.#files}/${program}.pid); kill -${signal} $pid; while [ -e /proc/$pid/exe ]; do sleep 0.2; done`;
    await this.run(`bash -c '${script}'`);
  }

  async reloadLbd(): Promise<void> {
    await this.run(`bash -c 'kill -HUP $(<${this.#files}/lbd.pid)'`);
  }

  /** Waits until the NIC has all these VIPs. */
  async holds(...ips: readonly string[]): Promise<void> {
    await this.#until(ips.join(), async () => {
      const links = await this.linksWith(ips);
      return links.every((names) => names.includes('eth0')) || undefined;
    });
  }

  async status(): Promise<StatusDocument> {
    return JSON.parse(await this.output('curl -sSf --unix-socket /run/lbd/lbd.sock http://lbd/v1/status'));
  }

  /** The log of lbd since its last start. */
  async log(): Promise<readonly LogLine[]> {
    const text = await this.#machine.output(`cat ${this.#files}/lbd.log`);
    return text.split('\n').flatMap((line) => (line.startsWith('{') ? [JSON.parse(line)] : []));
  }

  /** Waits for a line with this event name or problem code. */
  logged(name: string): Promise<LogLine> {
    return this.#until(name, async () =>
      (await this.log()).find(({ event, code }) => event === name || code === name),
    );
  }

  /** For each address, the names of the links that have it, separated by spaces. */
  async linksWith(ips: readonly string[]): Promise<readonly string[]> {
    const lines = (await this.output('ip -o addr show')).split('\n').map((line) => line.split(/[ /]+/));
    return ips.map((ip) =>
      lines.flatMap(([, link = '', , address]) => (address === ip ? [link] : [])).join(' '),
    );
  }

  /** Waits until the boot test has passed. */
  async forwards(): Promise<void> {
    await this.#until(
      'the boot test',
      async () => (await this.status()).host.waitsFor === undefined || undefined,
    );
  }

  /** Polls by the machine's clock, which is slow while the machine is busy. So the polls take little from the program that they wait for. */
  async #repeat(condition: string): Promise<void> {
    await this.run(`bash -c 'until ${condition}; do sleep 1; done'`);
  }

  #until<T>(what: string, probe: () => Promise<T | undefined>): Promise<T> {
    return waitFor(probe, { ...SLOWLY, describe: `${what} on ${this.name}` });
  }

  /** All nodes share one CPU. With a low `niceness`, a sync of kube-proxy does not delay lbd's heartbeats. */
  async #start(program: string, args: string, niceness: number): Promise<void> {
    const file = `${this.#files}/${program}`;
    await this.run(
      `bash -c ': >${file}.log; nice -n ${niceness} ${program} ${args} >>${file}.log 2>&1 & echo $! >${file}.pid'`,
    );
  }
}
