import { setTimeout as sleep } from 'node:timers/promises';
import { Clients, type SeenByClients } from '../test/support/clients/clients.ts';
import { createLab, type Lab } from '../test/support/lab/lab.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import type { LabProcess } from '../test/support/lab/lab-process.ts';
import { labTimeMs } from '../test/support/lab/lab-time.ts';
import { pidFiles, startKeepalived, vrrpConfig } from '../test/support/stand-ins/keepalived.ts';

/**
 * Three hosts that share one address by VRRP version 3 (keepalived), to compare lbd with what people use today. Client,
 * prober and faults are the same.
 */

const VIP = '10.77.0.200';

export type VrrpFault = 'host cut off' | 'SIGTERM' | 'SIGKILL';

export class VrrpHosts {
  readonly #lab: Lab;
  readonly #hosts: readonly LabHost[];
  readonly #advertS: number;
  readonly #processes = new Map<LabHost, LabProcess>();

  private constructor(lab: Lab, advertS: number) {
    this.#lab = lab;
    this.#hosts = ['v1', 'v2', 'v3'].map((name) => lab.host(name));
    this.#advertS = advertS;
  }

  static async start(advertS: number): Promise<VrrpHosts> {
    const lab = await createLab({ hosts: { v1: {}, v2: {}, v3: {}, client: {}, judge: {} } });
    const hosts = new VrrpHosts(lab, advertS);
    for (const host of hosts.#hosts) await hosts.#run(host);
    return hosts;
  }

  /** What clients see of the address while `fault` affects its owner, and until the owner is back. */
  async round(
    fault: VrrpFault,
    probe: { readonly probeMs: number; readonly pingMs: number },
  ): Promise<SeenByClients> {
    const [judge, client] = [this.#lab.host('judge'), this.#lab.host('client')];
    // After the last round, the client may still have the MAC of a host that gave the address up without an announcement.
    await client.run(['ip', 'neigh', 'flush', 'dev', 'eth0']);
    const clients = await Clients.start({ prober: judge, pings: client }, VIP, probe);
    const { mac } = await clients.prober.firstAnswer(VIP, { sinceMs: labTimeMs() });
    const owner = this.#hosts.find((host) => host.nic('eth0').mac === mac);
    if (owner === undefined) throw new Error(`nobody has ${mac}`);
    await sleep(1_000 * Math.random());
    const fromMs = labTimeMs();
    await this.#inject(owner, fault);
    await clients.firstOther(mac, fromMs, 30_000);
    await sleep(500 + 500 * Math.random());
    await this.#recover(owner, fault);
    await this.#agreed();
    const seen = await clients.stop(fromMs);
    await this.#clean(owner, fault);
    return seen;
  }

  close(): Promise<void> {
    return this.#lab.close();
  }

  async #run(host: LabHost): Promise<void> {
    const priority = 100 - this.#hosts.indexOf(host);
    const conf = vrrpConfig(host, priority, { address: `${VIP}/24`, advertS: this.#advertS });
    this.#processes.set(host, await startKeepalived(host, conf));
  }

  async #inject(owner: LabHost, fault: VrrpFault): Promise<void> {
    if (fault === 'host cut off') return this.#lab.segment().disconnect(owner);
    const keepalived = this.#processes.get(owner);
    if (keepalived === undefined) throw new Error(`no keepalived on ${owner.name}`);
    if (fault !== 'SIGKILL') return keepalived.kill('SIGTERM');
    // keepalived has a child process for VRRP, and each reacts when the other ends. Kill the process group, so that both
    // end at once.
    process.kill(-keepalived.pid, 'SIGKILL');
    await keepalived.exit;
  }

  async #recover(owner: LabHost, fault: VrrpFault): Promise<void> {
    if (fault === 'host cut off') await this.#lab.segment().connect(owner);
    else if (fault === 'SIGTERM') {
      await this.#processes.get(owner)?.exit;
      await this.#run(owner);
    }
  }

  /** After keepalived was killed, its address is still in the kernel: remove it and start keepalived again. */
  async #clean(owner: LabHost, fault: VrrpFault): Promise<void> {
    if (fault !== 'SIGKILL') return;
    await owner.run(['ip', 'addr', 'del', `${VIP}/24`, 'dev', 'eth0'], { mayFail: true });
    // PID files of a killed keepalived prevent the next start.
    await owner.run(['rm', '-f', ...pidFiles(owner)]);
    await this.#run(owner);
    await this.#agreed();
  }

  /** Waits until the hosts agree again: the next advertisement of the one with the higher priority settles it. */
  async #agreed(): Promise<void> {
    await sleep(500 + 2_000 * this.#advertS);
  }
}
