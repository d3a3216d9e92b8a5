import type { Ip } from '../../../lib/ip.ts';
import type { testFirewall } from '../../keep-connections/io/test-firewall.ts';
import type { ServicePorts } from '../service-ports.ts';

/** A firewall may treat each port differently. Each test costs an nftables transaction, so the ports take turns. */
const MAX_PORTS_PER_RUN = 4;

/** Tests whether this host's firewall lets the ring's packets out of one NIC. */
export class FirewallTest {
  state: 'unknown' | 'passed' | 'dropped';
  isDue = true;
  readonly #test: typeof testFirewall;
  #nextPort = 0;

  constructor(test: typeof testFirewall, hasPassed: boolean) {
    this.#test = test;
    this.state = hasPassed ? 'passed' : 'unknown';
  }

  /** A port that fails is the first of the next run. A test that cannot run changes nothing. */
  async run(nic: string, host: Ip, ports: ServicePorts): Promise<void> {
    this.isDue = false;
    const vipByPort = new Map(ports.values().map(({ ip, port }) => [port, ip]));
    const turnOf = (port: number) => (port - this.#nextPort) & 0xffff;
    const inTurn = [...vipByPort].sort(([left], [right]) => turnOf(left) - turnOf(right));
    for (const [port, vip] of inTurn.slice(0, MAX_PORTS_PER_RUN)) {
      const outcome = await this.#test({ vip, host, nic, port }).catch(() => 'unknown' as const);
      if (outcome !== 'unknown') this.state = outcome;
      this.#nextPort = outcome === 'passed' ? port + 1 : port;
      if (outcome !== 'passed') return;
    }
  }
}
