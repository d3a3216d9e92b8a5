import { existsSync } from 'node:fs';
import { connect } from 'node:net';
import { createLab, type Lab } from '../test/support/lab/lab.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import type { LabProcess } from '../test/support/lab/lab-process.ts';
import { pidFiles, startKeepalived, vrrpConfig } from '../test/support/stand-ins/keepalived.ts';
import { startPodServer } from '../test/support/stand-ins/kube-proxy.ts';
import { waitFor } from '../test/support/wait.ts';
import type { Restart, SharingHosts } from './contenders.ts';
import { sized } from './harness.ts';

/** Why the comparison is left out; false when HAProxy is installed. */
export const NO_HAPROXY = existsSync('/usr/sbin/haproxy') ? false : 'there is no HAProxy';

const VIP = '10.77.0.200';
const ASK = ['curl', '-so', '/dev/null', '--max-time', '1', `http://${VIP}/`];
const CONTROL = '/run/haproxy.sock';

/** Hosts that share one address by keepalived. Each has HAProxy in front of the servers of all hosts, with its usual checks. */
export class HaproxyHosts implements SharingHosts {
  readonly ip = VIP;
  readonly hosts: readonly LabHost[];
  readonly client: LabHost;
  readonly #lab: Lab;
  readonly #running = new Map<LabHost, LabProcess>();
  readonly #proxies = new Map<LabHost, LabProcess>();

  private constructor(lab: Lab, names: readonly string[]) {
    this.#lab = lab;
    this.hosts = names.map((name) => lab.host(name));
    this.client = lab.host('client');
  }

  static async start(count: number): Promise<HaproxyHosts> {
    const names = Array.from({ length: count }, (_, index) => `v${index + 1}`);
    const lab = await createLab({
      hosts: Object.fromEntries([...names, 'client'].map((name) => [name, {}])),
    });
    const hosts = new HaproxyHosts(lab, names);
    for (const host of hosts.hosts) {
      await startPodServer(host);
      await host.writeFile('/etc/haproxy.cfg', configOf(hosts.hosts));
      await hosts.#startProxy(host);
      await hosts.#startKeepalived(host);
    }
    return hosts;
  }

  owner(but?: LabHost): Promise<LabHost> {
    return waitFor(
      async () => {
        const holders: LabHost[] = [];
        for (const host of this.hosts) {
          const { stdout } = await host.run(['ip', '-o', 'address', 'show', 'to', VIP]);
          if (stdout !== '' && host !== but) holders.push(host);
        }
        return holders.length === 1 ? holders[0] : undefined;
      },
      { describe: `one host with ${VIP}` },
    );
  }

  /** Its proxy and its server are to get nothing new. */
  async drain(host: LabHost): Promise<void> {
    await this.#setState(host, 'drain');
    await this.#running.get(host)?.stop();
  }

  async undrain(host: LabHost): Promise<void> {
    await this.#setState(host, 'ready');
    await this.#startKeepalived(host);
  }

  /** An upgrade of the packages restarts both programs as well. */
  async restart(host: LabHost, how: Restart): Promise<void> {
    const [keepalived, proxy] = [this.#running.get(host), this.#proxies.get(host)];
    if (keepalived === undefined || proxy === undefined) throw new Error(`nothing runs on ${host.name}`);
    if (how === 'kill') {
      // keepalived has a child process for VRRP. The PID files of both would prevent the next start.
      process.kill(-keepalived.pid, 'SIGKILL');
      await Promise.all([keepalived.exit, proxy.stop('SIGKILL')]);
      await host.run(['rm', '-f', ...pidFiles(host)]);
    } else await Promise.all([keepalived.stop(), proxy.stop()]);
    await this.#startProxy(host);
    await this.#startKeepalived(host);
  }

  setConnected(host: LabHost, isConnected: boolean): Promise<void> {
    const segment = this.#lab.segment();
    return isConnected ? segment.connect(host) : segment.disconnect(host);
  }

  /** Resolves when each proxy takes all servers for well. */
  async settled(): Promise<void> {
    const isWell = async (host: LabHost) => {
      const text = await ask(host, 'show stat');
      return text.split('\n').filter((line) => /^pool,v\d+,.*,UP,/.test(line)).length === this.hosts.length;
    };
    await waitFor(async () => (await Promise.all(this.hosts.map(isWell))).every(Boolean), {
      describe: 'all servers to be up',
    });
    await this.owner();
    // A client may know the MAC of the host that had the address in between.
    await waitFor(async () => (await this.client.run(ASK, { mayFail: true })).code === 0, {
      describe: 'an answer to the client',
      timeoutMs: 120_000,
    });
  }

  close(): Promise<void> {
    return this.#lab.close();
  }

  async #setState(server: LabHost, state: 'drain' | 'ready'): Promise<void> {
    for (const host of this.hosts) await ask(host, `set server pool/${server.name} state ${state}`);
  }

  async #startProxy(host: LabHost): Promise<void> {
    this.#proxies.set(host, await host.spawn(['haproxy', '-db', '-f', '/etc/haproxy.cfg']));
  }

  async #startKeepalived(host: LabHost): Promise<void> {
    const priority = 100 - this.hosts.indexOf(host);
    // A start takes three intervals. Among several hosts, a short one would move the address whenever the machine is busy.
    const advertS = this.hosts.length === 1 ? sized(1, 0.1) : 1;
    const conf = vrrpConfig(host, priority, { address: `${VIP}/24`, advertS });
    this.#running.set(host, await startKeepalived(host, conf));
  }
}

function configOf(hosts: readonly LabHost[]): string {
  const servers = hosts.map(({ name, ip }) => `  server ${name} ${ip}:8080 check`);
  return `global
  stats socket ${CONTROL} level admin
defaults
  mode tcp
  timeout connect 5s
  timeout client 1m
  timeout server 1m
listen pool
  bind :80
  balance roundrobin
${servers.join('\n')}
`;
}

function ask(host: LabHost, command: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connect(host.outside(CONTROL), () => socket.end(`${command}\n`));
    let text = '';
    socket.setEncoding('latin1').on('data', (part) => {
      text += part;
    });
    socket.on('end', () => resolve(text)).on('error', reject);
  });
}
