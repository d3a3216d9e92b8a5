import { createLab, type Lab } from '../test/support/lab/lab.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import type { LabProcess } from '../test/support/lab/lab-process.ts';
import { startKeepalived } from '../test/support/stand-ins/keepalived.ts';
import { waitFor } from '../test/support/wait.ts';
import type { Plane } from './contenders.ts';
import { sized } from './harness.ts';

const SCRIPT = '/etc/check_apiserver.sh';

/**
 * Three hosts with keepalived, as kubeadm's documentation for high availability configures it, but without HAProxy between the
 * address and the API servers. The first host has the address whenever it can.
 */
export class KeepalivedPlane implements Plane {
  readonly hosts: readonly LabHost[];
  readonly client: LabHost;
  readonly #lab: Lab;
  readonly #vip: string;
  readonly #running = new Map<LabHost, LabProcess>();

  private constructor(lab: Lab, vip: string) {
    this.#lab = lab;
    this.#vip = vip;
    this.hosts = ['v1', 'v2', 'v3'].map((name) => lab.host(name));
    this.client = lab.host('client');
  }

  static async start(vip: string): Promise<KeepalivedPlane> {
    const plane = new KeepalivedPlane(
      await createLab({ hosts: { v1: {}, v2: {}, v3: {}, client: {} } }),
      vip,
    );
    for (const host of plane.hosts) {
      await host.writeFile(SCRIPT, CHECK, 0o755);
      await plane.undrain(host);
    }
    return plane;
  }

  setConnected(host: LabHost, isConnected: boolean): Promise<void> {
    const segment = this.#lab.segment();
    return isConnected ? segment.connect(host) : segment.disconnect(host);
  }

  async drain(host: LabHost): Promise<void> {
    await this.#running.get(host)?.stop();
  }

  async undrain(host: LabHost): Promise<void> {
    this.#running.set(host, await startKeepalived(host, config(host === this.hosts[0], this.#vip)));
  }

  async powerOff(host: LabHost): Promise<void> {
    await this.drain(host);
    await host.resetNic();
  }

  powerOn(host: LabHost): Promise<void> {
    return this.undrain(host);
  }

  async settled(): Promise<void> {
    const [first] = this.hosts;
    await waitFor(
      async () => {
        if (!this.#running.values().every(isPassing)) return false;
        const holders = await Promise.all(this.hosts.map((host) => this.#holds(host)));
        return holders.every((holds, index) => holds === (this.hosts[index] === first));
      },
      { describe: `only ${first?.name} to have ${this.#vip}`, timeoutMs: 90_000 },
    );
    // After a cut, the client may keep the MAC of a host that gave the address up, for most of a minute.
    await this.client.run(['ip', 'neigh', 'flush', 'dev', 'eth0']);
  }

  close(): Promise<void> {
    return this.#lab.close();
  }

  async #holds(host: LabHost): Promise<boolean> {
    const { stdout } = await host.run(['ip', '-o', 'address', 'show', 'to', this.#vip]);
    return stdout !== '';
  }
}

/** Whether the script has succeeded often enough. */
function isPassing({ lines }: LabProcess): boolean {
  return lines.findLast(({ text }) => RESULT.test(text))?.text.includes('succeeded') === true;
}

const RESULT = /VRRP_Script\(check_apiserver\) (succeeded|failed)/;

const CHECK = `#!/bin/sh
curl -sfk --max-time 2 https://localhost:6443/healthz -o /dev/null
`;

function config(isMaster: boolean, vip: string): string {
  return `global_defs {
  router_id LVS_DEVEL
  script_user root
  enable_script_security
}
vrrp_script check_apiserver {
  script "${SCRIPT}"
  interval ${sized(3, 1)}
  weight -2
  fall ${sized(10, 1)}
  rise ${sized(2, 1)}
}
vrrp_instance VI_1 {
  state ${isMaster ? 'MASTER' : 'BACKUP'}
  interface eth0
  virtual_router_id 51
  priority ${isMaster ? 101 : 100}
  authentication {
    auth_type PASS
    auth_pass 42
  }
  virtual_ipaddress {
    ${vip}
  }
  track_script {
    check_apiserver
  }
}
`;
}
