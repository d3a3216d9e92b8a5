import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { StatusDocument } from '../../src/daemon/types.ts';
import { ANCHOR_IP } from '../../src/iface/programming/anchor.ts';
import type { AddressStatus, SysctlState } from '../../src/iface/types.ts';
import { createLab, type Lab } from './lab/lab.ts';
import type { LabApi, NewService } from './lab/lab-api.ts';
import type { LabHost } from './lab/lab-host.ts';
import { type Lbd, type LbdOptions, lbdCommand } from './lab/lab-lbd.ts';
import type { RunResult } from './lab/lab-process.ts';
import { TIMEOUT_MS, waitFor } from './wait.ts';

/**
 * The whole daemon on one host of a lab, with an API server, a client, and a rival host that takes addresses. Used by the
 * tests of test/netns/. All tests of a file share a lab; each starts from a clean state.
 */

/** Why these tests cannot run here, or false. */
export const SKIP: string | false =
  process.getuid?.() === 0 ? false : 'needs root, or a user namespace as in make test';

export const POOL = ['10.77.0.200-10.77.0.220'];
/** The first address of the pool, which the first Service gets. */
export const VIP = '10.77.0.200';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const BUILT = join(ROOT, 'build/lbd');
const OBSERVER = fileURLToPath(new URL('observe-addresses.ts', import.meta.url));

/** The built lbd if it is newer than all sources, because it starts three times as fast; otherwise lbd from source. */
export const BINARY: string = process.env['LBD_BINARY'] ?? (isFresh(BUILT) ? BUILT : 'source');

function isFresh(binary: string): boolean {
  const stamp = `${binary}.stamp`;
  if (!existsSync(binary) || !existsSync(stamp)) return false;
  const builtAt = statSync(stamp).mtimeMs;
  // Each lab file runs this, and globSync() takes several times as long.
  return ['src', 'native']
    .flatMap((folder) => readdirSync(join(ROOT, folder), { recursive: true, withFileTypes: true }))
    .filter(({ name }) => /^[^.].*\.(?:ts|c|h)$/.test(name))
    .every(({ parentPath, name }) => statSync(`${parentPath}/${name}`).mtimeMs < builtAt);
}

export type ScenarioLbdOptions = Omit<LbdOptions, 'toml'> & {
  readonly pool?: readonly string[];
  /** More TOML, inserted before the pool. */
  readonly toml?: string;
};

/** An address as `ip -j addr` shows it. */
export type ShownAddress = {
  readonly local: string;
  readonly prefixlen: number;
  readonly scope: string;
  readonly noprefixroute?: boolean;
  readonly secondary?: boolean;
  readonly nodad?: boolean;
  readonly tentative?: boolean;
  readonly valid_life_time: number;
  readonly preferred_life_time: number;
};

/** `valid_life_time` of a permanent address. */
export const FOREVER = 4_294_967_295;

export class Scenario {
  readonly lab: Lab;
  readonly host: LabHost;
  readonly client: LabHost;
  readonly rival: LabHost;
  #daemons: Lbd[] = [];

  private constructor(lab: Lab) {
    this.lab = lab;
    this.host = lab.host('h1');
    this.client = lab.host('client');
    this.rival = lab.host('rival');
  }

  static async start(): Promise<Scenario> {
    const lab = await createLab({ hosts: { api: {}, h1: {}, client: {}, rival: {} } });
    try {
      await lab.startApiServer();
      return new Scenario(lab);
    } catch (error) {
      await lab.close();
      throw error;
    }
  }

  get api(): LabApi {
    return this.lab.api;
  }

  /** The configuration that `startLbd()` writes. */
  toml(options: ScenarioLbdOptions = {}): string {
    const addresses = JSON.stringify(options.pool ?? POOL);
    return `${options.toml ?? ''}\n[[pool]]\nname = "default"\naddresses = ${addresses}\n`;
  }

  /** Starts lbd on the host; it ends with the test at the latest. */
  async startLbd(options: ScenarioLbdOptions = {}): Promise<Lbd> {
    const lbd = await this.lab.startLbd(this.host, {
      binary: BINARY,
      ...options,
      toml: this.toml(options),
    });
    this.#daemons.push(lbd);
    return lbd;
  }

  /** Starts lbd and gives it a Service; resolves when its address is held. */
  async startWithService(
    options: ScenarioLbdOptions = {},
    service: Partial<NewService> = {},
  ): Promise<{ readonly lbd: Lbd; readonly ip: string }> {
    const lbd = await this.startLbd(options);
    const ip = await this.serve({ name: 'web', ...service });
    await held(lbd, ip);
    return { lbd, ip };
  }

  /** Creates a Service; resolves with its first address once its status has it. */
  async serve(service: NewService): Promise<string> {
    await this.api.createService(service);
    const { addresses } = await this.api.waitForAddresses(service.name);
    return addresses[0] ?? '';
  }

  /** Waits until an Event about the Service matches. */
  event(service: string, match: RegExp, timeoutMs = TIMEOUT_MS): Promise<string> {
    return waitFor(async () => (await this.api.eventsOf(service)).find((text) => match.test(text)), {
      describe: `an Event of ${service} like ${match}`,
      timeoutMs,
      everyMs: 50,
    });
  }

  /** Runs a command line of the program on the host. */
  command(program: 'lbd' | 'lbctl', args: readonly string[]): Promise<RunResult> {
    return this.host.run([...lbdCommand(program, BINARY), ...args], { mayFail: true });
  }

  /** Waits until the address answers. */
  ping(ip: string, from: LabHost = this.client): Promise<RunResult> {
    return waitFor(() => from.run(['ping', '-n', '-c', '1', '-W', '1', ip]), {
      describe: `an answer of ${ip}`,
    });
  }

  /** The rival adds the address to its NIC and announces it. */
  async rivalTakes(ip: string): Promise<void> {
    await this.rival.ipBatch([`addr replace ${ip}/32 dev eth0`]);
    await this.rival.spawn(['arping', '-q', '-c', '1', '-i', 'eth0', '-S', ip, '-U', ip]);
  }

  /** Writes a sysctl of the host, `net/ipv4/conf/eth0/arp_ignore`. */
  async sysctl(path: string, value: number): Promise<void> {
    await this.host.run(['sh', '-c', 'echo "$2" >"/proc/sys/$1"', 'sh', path, String(value)]);
  }

  /** The addresses with lbd's tag in the host's kernel: `10.77.0.200/32 eth0`. */
  async tagged(): Promise<readonly string[]> {
    const { stdout } = await this.host.run([process.execPath, OBSERVER]);
    return JSON.parse(stdout);
  }

  /** Restores the host's state from before the first test, whatever a test left behind. */
  async reset(): Promise<void> {
    for (const lbd of this.#daemons.splice(0)) {
      lbd.kill('SIGCONT');
      await lbd.stop('SIGKILL');
    }
    await this.#deleteServices();
    const restored = ['all', 'eth0'].flatMap((name) =>
      ['arp_ignore', 'arp_announce'].map((key) => `echo 0 >/proc/sys/net/ipv4/conf/${name}/${key}`),
    );
    const commands = [
      'umount /proc/sys 2>/dev/null',
      'ip link delete kube-lb0 2>/dev/null',
      'ip link delete lbd-source 2>/dev/null',
      'rm -rf /var/lib/lbd/* /run/lbd/*',
      ...restored,
    ];
    await Promise.all([
      this.host.run(['sh', '-c', commands.join('; ')]).then(() => this.host.resetNic()),
      this.rival.resetNic(),
      this.client.ipBatch(['neigh flush all']),
    ]);
  }

  close(): Promise<void> {
    return this.lab.close();
  }

  async #deleteServices(): Promise<void> {
    const { body } = await this.api.expect('GET', '/api/v1/services');
    const items = (body['items'] ?? []) as readonly { metadata: { name: string; namespace: string } }[];
    for (const { metadata } of items) await this.api.deleteService(metadata.name, metadata.namespace);
    // Delete the Lease of a killed daemon, so that the next one need not wait for its end.
    const leases = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/lbd-allocator';
    await this.api.request('DELETE', leases);
    await this.api.request('DELETE', '/apis/events.k8s.io/v1/namespaces/default/events');
  }
}

/** The address as `ip addr` shows it, or undefined. */
export async function shown(host: LabHost, ip: string, nic = 'eth0'): Promise<ShownAddress | undefined> {
  const { stdout, code } = await host.run(['ip', '-j', 'addr', 'show', 'dev', nic], { mayFail: true });
  if (code !== 0) return undefined;
  const links = JSON.parse(stdout) as readonly { addr_info?: readonly ShownAddress[] }[];
  return links.flatMap((link) => link.addr_info ?? []).find((address) => address.local === ip);
}

/** A local IPv4 address of lbd in the notation that `ip` needs to remove or change it: `10.77.0.200 peer 169.254.255.108/32`. */
export function besideAnchor(ip: string): string {
  return `${ip} peer ${ANCHOR_IP}/32`;
}

/** Waits until the address is on the NIC, or is not. */
export async function onNic(
  host: LabHost,
  ip: string,
  isThere = true,
  timeoutMs = TIMEOUT_MS,
  nic = 'eth0',
): Promise<void> {
  await waitFor(async () => ((await shown(host, ip, nic)) !== undefined) === isThere, {
    describe: `${ip} ${isThere ? 'on' : 'gone from'} ${nic} of ${host.name}`,
    timeoutMs,
  });
}

export function addressOf(status: StatusDocument, ip: string): AddressStatus | undefined {
  return status.addresses.find((address) => address.ip === ip);
}

export function sysctlOf(status: StatusDocument, key: string): SysctlState | undefined {
  return status.sysctls.find((sysctl) => sysctl.key === key);
}

/** Waits until lbd reports this state for the address; resolves with the address's status. */
export async function inState(
  lbd: Lbd,
  ip: string,
  state: AddressStatus['state'],
  timeoutMs = TIMEOUT_MS,
): Promise<AddressStatus> {
  const status = await lbd.waitForStatus((document) => addressOf(document, ip)?.state === state, {
    describe: `${ip} to be ${state}`,
    timeoutMs,
  });
  const address = addressOf(status, ip);
  if (address === undefined) throw new Error(`${ip} is not in the status`);
  return address;
}

export function held(lbd: Lbd, ip: string, timeoutMs?: number): Promise<AddressStatus> {
  return inState(lbd, ip, 'held', timeoutMs);
}
