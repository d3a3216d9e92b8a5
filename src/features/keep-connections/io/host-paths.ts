import { problem } from '../../../daemon/messages/problems/problem.ts';
import type { Problem } from '../../../daemon/types.ts';
import type { Peer } from '../../../election/peers.ts';
import { segmentKey } from '../../../election/segment-key.ts';
import type { Nic } from '../../../iface/host/nic.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import type { IfIndex } from '../../../iface/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Instant } from '../../../lib/time.ts';
import type { TestedOwner } from '../../common/connectivity-test-owners.ts';
import type { TestConnection } from '../../common/connectivity-test-table.ts';
import { ConnectivityTests } from '../../common/io/connectivity-tests.ts';
import { keyOf } from '../network-hops.ts';
import type { NextHops } from './next-hops.ts';
import type { testFirewall } from './test-firewall.ts';

/** The test packet uses the discard port (RFC 863). A port that firewalls open on purpose would not be typical of all Services. */
const TEST_PORT = 9;

export type HostPathsOptions = {
  readonly testFirewall: typeof testFirewall;
  readonly host: () => HostView;
  readonly hops: Pick<NextHops, 'hopTo' | 'isUsable' | 'networkOf'>;
  /** Called when this host's firewall starts or stops dropping the packets that lbd forwards in a subnet. */
  readonly onChange: () => void;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** A subnet or VIP network on a NIC, and one of its VIPs for the packet that checks whether the firewall allows forwarding. */
type NicSubnet = { readonly key: string; readonly nic: Nic; readonly vip: Ip };

/** Verifies, for each subnet with layer 2 VIPs, that this host's firewall lets forwarded packets out to other hosts. */
export class HostPaths {
  readonly #options: HostPathsOptions;
  readonly #firewallTests: ConnectivityTests;
  /** The NIC and subnet of each VIP, or undefined if this host has none for it. Cached until the host's NICs change, or `trimCache()`. */
  readonly #subnetByVip = new Map<Ip, NicSubnet | undefined>();
  /** The distinct subnets with layer 2 VIPs, keyed by subnet and NIC name. */
  readonly #subnets = new Map<string, NicSubnet>();
  /** The subnets in which the firewall is tested. A test needs another host in the subnet as its destination. */
  #testedSubnets: readonly NicSubnet[] = [];

  constructor(options: HostPathsOptions) {
    this.#options = options;
    this.#firewallTests = new ConnectivityTests({
      run: (test) => this.#runFirewallTest(test),
      onChange: options.onChange,
      logger: options.logger,
      now: options.now,
    });
  }

  /** The NIC on which to forward the VIP's packets. Undefined if there is none or the firewall blocks it. A new subnet gets tested. */
  nicOf(vip: Ip): IfIndex | undefined {
    if (!this.#subnetByVip.has(vip)) this.#findSubnetOf(vip);
    const nicSubnet = this.#subnetByVip.get(vip);
    return nicSubnet === undefined || this.#isBlocked(nicSubnet) ? undefined : nicSubnet.nic.ifIndex;
  }

  /** Empties the cache once most of its VIPs are gone. */
  trimCache(vipCount: number): void {
    if (this.#subnetByVip.size > 2 * vipCount) this.#subnetByVip.clear();
  }

  /** Looks up the NIC of each subnet again. Call it when this host's NICs may have changed. */
  refreshNics(): void {
    const subnets = [...this.#subnets.values()];
    this.#subnetByVip.clear();
    this.#subnets.clear();
    for (const { vip } of subnets) this.#findSubnetOf(vip);
  }

  /** Picks one of the other gossip members per subnet as the destination of firewall test packets. An empty list stops the tests. */
  update(others: readonly Peer[]): void {
    const paths = new Map<string, TestedOwner>();
    const { hops } = this.#options;
    for (const [key, { vip }] of this.#subnets) {
      const host = others
        .values()
        .map((member) => ({ name: member.name, ip: hops.hopTo(vip, member) }))
        .find(({ ip }) => ip !== undefined && hops.isUsable(vip, ip));
      if (host?.ip === undefined) continue;
      const targets = [{ ip: host.ip, port: TEST_PORT, runsLbd: true }];
      paths.set(key, { name: host.name, vip, localIp: host.ip, ports: [TEST_PORT], targets });
    }
    this.#testedSubnets = [...this.#subnets].flatMap(([key, tested]) => (paths.has(key) ? [tested] : []));
    this.#firewallTests.update(paths);
  }

  /** Repeats the firewall tests soon. Call it when a VIP moves to or from this host. */
  retry(): void {
    this.#firewallTests.retry();
  }

  /** The problem that names the NICs on which the firewall drops forwarded packets. Undefined if there are none. */
  get problem(): Problem | undefined {
    const nics = this.#blockedNics();
    return nics === '' ? undefined : problem('connections-blocked', { nics });
  }

  close(): void {
    this.#firewallTests.close();
  }

  #findSubnetOf(vip: Ip): void {
    const selection = selectNic(vip, this.#options.host());
    const network = this.#options.hops.networkOf(vip);
    const nicSubnet =
      selection.kind === 'nic'
        ? {
            nic: selection.nic,
            vip,
            key: `${network ? keyOf(network) : segmentKey(selection.subnet)} ${selection.nic.name}`,
          }
        : undefined;
    if (nicSubnet !== undefined && !this.#subnets.has(nicSubnet.key))
      this.#subnets.set(nicSubnet.key, nicSubnet);
    this.#subnetByVip.set(vip, nicSubnet && this.#subnets.get(nicSubnet.key));
  }

  /** Whether the firewall drops forwarded packets in the subnet. False before the first test, so that existing forwarding continues. */
  #isBlocked({ key }: NicSubnet): boolean {
    return this.#firewallTests.stateOf(key) === 'blocked';
  }

  #blockedNics(): string {
    const blocked = this.#testedSubnets.filter((nicSubnet) => this.#isBlocked(nicSubnet));
    return [...new Set(blocked.map(({ nic }) => nic.name))].sort().join(', ');
  }

  /** Runs one firewall test, and resolves with the reason if it fails. If the test cannot run, repeats the previous result. */
  async #runFirewallTest({ vip, target: host, port }: TestConnection): Promise<string | undefined> {
    const tested = this.#testedSubnets.find((each) => each.vip === vip);
    if (tested === undefined) return undefined;
    const test = { vip, host, port, nic: tested.nic.name };
    const outcome = await this.#options.testFirewall(test).catch(() => 'unknown');
    const isBlocked = outcome === 'unknown' ? this.#isBlocked(tested) : outcome === 'dropped';
    return isBlocked ? 'dropped' : undefined;
  }
}
