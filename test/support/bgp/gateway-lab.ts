import type { LabHost } from '../lab/lab-host.ts';
import type { HostOptions } from '../lab/lab-topology.ts';
import { VirtualLab } from '../virtual-lab.ts';
import { ROUTER_SYSCTLS, SECOND_KIND, Witness } from './bgp-witness.ts';

const POOL = `[[pool]]
name = "default"
addresses = ["203.0.113.0/24", "fd55::/120"]
`;

/** The VIP that only this host serves. */
export function vipOf({ ip }: LabHost): string {
  return `203.0.113.${ip.split('.').at(-1)}`;
}

export function setGateways(host: LabHost, ...gateways: readonly Witness[]): Promise<void> {
  const hops = gateways.map((gateway) => `nexthop via ${gateway.host.ip}`).join(' ');
  return host.ipBatch([`route replace default ${hops}`]);
}

/** Hosts for lbd, two routers that can be their gateways, and a core router with which each has a session as well. */
export class GatewayLab {
  readonly lab: VirtualLab;
  readonly first: Witness;
  readonly second: Witness;
  readonly core: Witness;

  private constructor(lab: VirtualLab, [first, second, core]: readonly [Witness, Witness, Witness]) {
    this.lab = lab;
    this.first = first;
    this.second = second;
    this.core = core;
  }

  static async start(hosts: Readonly<Record<string, HostOptions>>): Promise<GatewayLab> {
    const router = { sysctls: ROUTER_SYSCTLS };
    const others = { allocator: {}, first: router, second: router, core: router };
    const lab = await VirtualLab.start({ hosts, others });
    try {
      const routers = await Promise.all([
        Witness.start('bird', lab.host('first')),
        Witness.start('bird', lab.host('second')),
        Witness.start(SECOND_KIND, lab.host('core')),
      ]);
      // One lbd allocates for all hosts. No test pauses or kills it.
      const allocator = await lab.startLbd(lab.host('allocator'), POOL);
      await allocator.waitForStatus(({ kubernetes }) => kubernetes.allocator.self, {
        describe: 'the allocator',
      });
      return new GatewayLab(lab, routers);
    } catch (error) {
      await lab.close();
      throw error;
    }
  }

  /** A configuration with these further lines for the peers `gateway` and `core`. */
  toml(gateway: readonly string[], core: readonly string[]): string {
    return `[bgp]
asn = 64512
[[bgp.peer]]
name = "gateway"
${gateway.join('\n')}
[[bgp.peer]]
name = "core"
address = "${this.core.host.ip}"
${core.join('\n')}
${POOL}`;
  }

  /** Creates a Service with the host's name and VIP. */
  async serve(host: LabHost): Promise<void> {
    await this.lab.setEndpoints(host.name, [host]);
    await this.lab.serve(host.name, [vipOf(host)], { externalTrafficPolicy: 'Local' });
  }

  /** Resolves when exactly these routers send the host's VIP to the host. */
  async learn(host: LabHost, expected: readonly Witness[]): Promise<void> {
    await Promise.all(
      [this.first, this.second, this.core].map((router) =>
        router.routes.until(vipOf(host), expected.includes(router) ? [host] : []),
      ),
    );
  }
}
