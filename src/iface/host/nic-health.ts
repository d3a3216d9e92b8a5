import {
  BOTH_FAMILIES,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  isSamePrefix,
  type Prefix,
  prefixContains,
} from '../../lib/ip.ts';
import type { IfIndex } from '../types.ts';
import type { Nic } from './nic.ts';
import type { HostView } from './nic-selection.ts';
import { containsNetwork, type VipNetwork, vipNetworksOn } from './vip-networks.ts';

/** A fault of a NIC that carries layer 2 VIPs, or used to. */
export type NicFault = {
  /** `down`: the NIC is administratively down or has no carrier. `no-address`: it is up, but the host's own address is missing. */
  readonly kind: 'down' | 'no-address';
  readonly ifIndex: IfIndex;
  readonly name: string;
  /** The subnets whose VIPs this host cannot serve because of the fault. Empty if the NIC has had no address since lbd started. */
  readonly subnets: readonly Prefix[];
  /** The host's missing address with its prefix length, if lbd has seen it. */
  readonly lostAddress?: string;
};

type NicHistory = {
  /** Whether this host needs the NIC for VIPs. `before` means that it was needed before lbd restarted, and has not worked since. */
  readonly usage: 'yes' | 'no' | 'before';
  /** The NIC's last known subnets and host address, by family. */
  readonly lastAddresses: Partial<Readonly<Record<Family, NicAddresses>>>;
};

type NicAddresses = { readonly subnets: readonly Prefix[]; readonly ownAddress: string | undefined };

/** Detects faults of the NICs that carry VIPs. It remembers those NICs, because a failed NIC loses its addresses and then looks unused. */
export class NicHealth {
  readonly #namesUsedBefore: ReadonlySet<string>;
  #histories: ReadonlyMap<IfIndex, NicHistory> = new Map();

  /** `usedBefore` has the names of the NICs that carried VIPs before lbd restarted. */
  constructor(usedBefore: ReadonlySet<string>) {
    this.#namesUsedBefore = usedBefore;
  }

  /** Records each NIC's addresses, and whether this host needs the NIC for VIPs. `isNeeded` returns undefined if that is not known now. */
  update(host: HostView, isNeeded: (nic: Nic) => boolean | undefined): void {
    this.#histories = new Map(
      host.nics.map((nic) => {
        const need = nic.subnets.length === 0 ? undefined : isNeeded(nic);
        return [nic.ifIndex, this.#nextHistory(nic, need, host)];
      }),
    );
  }

  forget(): void {
    this.#histories = new Map();
  }

  /** The faults of the NICs that this host needs for VIPs. `host` must be the value last passed to `update()`. */
  faults(host: HostView): readonly NicFault[] {
    const usageOf = ({ ifIndex }: Nic) => this.#histories.get(ifIndex)?.usage ?? 'no';
    const neededNics = host.nics.filter((nic) => usageOf(nic) === 'yes');
    // NICs that carried VIPs only before the restart may now be unused on purpose. Report them only if no NIC for VIPs works.
    const used = neededNics.some(isHealthy) ? neededNics : host.nics.filter((nic) => usageOf(nic) !== 'no');
    return host.nics.flatMap((nic) => {
      const faults = used.includes(nic) ? this.#faultsOf(nic, host) : [];
      return withVipNetworks(faults, nic, vipNetworksOn(nic, host));
    });
  }

  #nextHistory(nic: Nic, isNeeded: boolean | undefined, { ownAddresses }: HostView): NicHistory {
    const history = this.#histories.get(nic.ifIndex);
    const lastAddresses = { ...history?.lastAddresses };
    for (const family of BOTH_FAMILIES) {
      const subnets = subnetsOf(nic, family);
      if (subnets.length === 0) continue;
      // Fall back to the last known address, because the kernel reports an IPv6 address as removed before its subnet route.
      const ownAddress = ownAddressIn(subnets, nic.name, ownAddresses) ?? lastAddresses[family]?.ownAddress;
      lastAddresses[family] = { subnets, ownAddress };
    }
    // A NIC that has lost its IPv4 or IPv6 address may wrongly look unused. So update its usage only while it has all its addresses.
    const hasAllFamilies = BOTH_FAMILIES.every(
      (family) => lastAddresses[family] === undefined || subnetsOf(nic, family).length > 0,
    );
    if (isHealthy(nic) && hasAllFamilies && isNeeded !== undefined)
      return { usage: isNeeded ? 'yes' : 'no', lastAddresses };
    const initialUsage = isNeeded === true ? 'yes' : this.#namesUsedBefore.has(nic.name) ? 'before' : 'no';
    return { usage: history?.usage ?? initialUsage, lastAddresses };
  }

  #faultsOf(nic: Nic, host: HostView): readonly NicFault[] {
    const { ifIndex, name, up } = nic;
    const { lastAddresses = {} } = this.#histories.get(ifIndex) ?? {};
    const lostAddresses = BOTH_FAMILIES.flatMap((family) => {
      const previous = lastAddresses[family];
      if (previous === undefined || subnetsOf(nic, family).length > 0) return [];
      // Not a fault if the address was moved to another NIC, which now serves the subnet.
      return previous.subnets.every((subnet) => isOnOtherNic(subnet, host)) ? [] : [previous];
    });
    const neverHadAddress = Object.keys(lastAddresses).length === 0;
    if (!up) {
      const subnets = [...nic.subnets, ...lostAddresses.flatMap((each) => each.subnets)];
      return subnets.length === 0 && !neverHadAddress ? [] : [{ kind: 'down', ifIndex, name, subnets }];
    }
    if (neverHadAddress) return [{ kind: 'no-address', ifIndex, name, subnets: [] }];
    return lostAddresses.map(({ subnets, ownAddress }) => ({
      kind: 'no-address',
      ifIndex,
      name,
      subnets,
      ...(ownAddress === undefined ? {} : { lostAddress: ownAddress }),
    }));
  }
}

/** Adjusts the faults of a NIC to its VIP networks, which need it to be up, but need no address. */
function withVipNetworks(
  faults: readonly NicFault[],
  { ifIndex, name, up }: Nic,
  networks: readonly VipNetwork[],
): readonly NicFault[] {
  if (networks.length === 0) return faults;
  const networkSubnets = networks.flatMap(({ subnet }) => subnet ?? []);
  const isHostSubnet = (subnet: Prefix) =>
    !networks.some((network) =>
      network.subnet === undefined ? containsNetwork(subnet, network) : isSamePrefix(network.subnet, subnet),
    );
  if (!up) {
    const hostSubnets = faults.flatMap(({ subnets }) => subnets.filter(isHostSubnet));
    return [{ kind: 'down', ifIndex, name, subnets: [...hostSubnets, ...networkSubnets] }];
  }
  // If no setting names the NIC, it is the host's main one, and must have an address.
  const isMainNic = networks.every(({ interfaces }) => interfaces.length === 0);
  return faults.filter(({ subnets }) => (subnets.length === 0 ? isMainNic : subnets.some(isHostSubnet)));
}

function isHealthy({ up, subnets }: Nic): boolean {
  return up && subnets.length > 0;
}

function subnetsOf({ subnets }: Nic, family: Family): readonly Prefix[] {
  return subnets.filter(({ network }) => familyOf(network) === family);
}

function isOnOtherNic(subnet: Prefix, { nics }: HostView): boolean {
  const text = formatPrefix(subnet);
  return nics.some((nic) => nic.up && nic.subnets.some((other) => formatPrefix(other) === text));
}

/** The host's own address on the named NIC in one of the subnets, such as `10.0.0.11/24`. */
function ownAddressIn(
  subnets: readonly Prefix[],
  name: string,
  ownAddresses: ReadonlyMap<Ip, string>,
): string | undefined {
  for (const [ip, nic] of ownAddresses) {
    const subnet = nic === name ? subnets.find((each) => prefixContains(each, ip)) : undefined;
    if (subnet !== undefined) return `${ip}/${subnet.length}`;
  }
  return undefined;
}
