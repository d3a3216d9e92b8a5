import { type Family, familyOf, formatPrefix, type Ip, type Prefix, prefixContains } from '../../lib/ip.ts';
import type { IfIndex } from '../types.ts';
import type { HostView, Nic } from './nic-selection.ts';

/** A fault of a NIC that carries layer 2 VIPs, or used to. */
export type NicTrouble = {
  /** `down`: the NIC is administratively down or has no carrier. `no-address`: it is up, but the host's own address is missing. */
  readonly kind: 'down' | 'no-address';
  readonly ifIndex: IfIndex;
  readonly name: string;
  /** The subnets that this host cannot serve as a result. Empty if the NIC has had no address since lbd started. */
  readonly subnets: readonly Prefix[];
  /** The host's missing address with its prefix length, if lbd has seen it. */
  readonly lost?: string;
};

type Seen = {
  /** Whether this host needs the NIC. `before`: it did in an earlier run, and the NIC has not worked since. */
  readonly need: 'yes' | 'no' | 'before';
  /** The NIC's last known subnets and host address, by family. */
  readonly had: Partial<Readonly<Record<Family, Had>>>;
};

type Had = { readonly subnets: readonly Prefix[]; readonly own: string | undefined };

const FAMILIES: readonly Family[] = ['v4', 'v6'];

/** Remembers which NICs this host needs, because a failed NIC loses its addresses and default route, and then looks like an unused one. */
export class NicHealth {
  readonly #usedBefore: ReadonlySet<string>;
  #seen: ReadonlyMap<IfIndex, Seen> = new Map();

  /** `usedBefore` has the names of the NICs that carried VIPs in an earlier run. */
  constructor(usedBefore: ReadonlySet<string>) {
    this.#usedBefore = usedBefore;
  }

  /** Call whenever the host's network changes. `isNeeded` is called for NICs with an address; undefined keeps the previous value. */
  learn(host: HostView, isNeeded: (nic: Nic) => boolean | undefined): void {
    this.#seen = new Map(
      host.nics.map((nic) => {
        const need = nic.subnets.length === 0 ? undefined : isNeeded(nic);
        return [nic.ifIndex, this.#next(nic, need, host)];
      }),
    );
  }

  forget(): void {
    this.#seen = new Map();
  }

  /** The faults of the needed NICs. `host` must be the view last passed to `update()`. */
  troubles(host: HostView): readonly NicTrouble[] {
    const needOf = ({ ifIndex }: Nic) => this.#seen.get(ifIndex)?.need ?? 'no';
    const needed = host.nics.filter((nic) => needOf(nic) === 'yes');
    // A NIC that was needed only in an earlier run may be unused on purpose. It counts only while no needed NIC works.
    const used = needed.some(isWell) ? needed : host.nics.filter((nic) => needOf(nic) !== 'no');
    return used.flatMap((nic) => this.#troublesOf(nic, host));
  }

  #next(nic: Nic, isNeeded: boolean | undefined, { ownAddresses }: HostView): Seen {
    const known = this.#seen.get(nic.ifIndex);
    const had = { ...known?.had };
    for (const family of FAMILIES) {
      const subnets = subnetsOf(nic, family);
      if (subnets.length === 0) continue;
      // The kernel reports the removal of an IPv6 address before the removal of its subnet route.
      const own = ownIn(subnets, nic.name, ownAddresses) ?? had[family]?.own;
      had[family] = { subnets, own };
    }
    // A NIC that has lost the addresses of one family may wrongly look unneeded.
    const isWhole = FAMILIES.every(
      (family) => had[family] === undefined || subnetsOf(nic, family).length > 0,
    );
    if (isWell(nic) && isWhole && isNeeded !== undefined) return { need: isNeeded ? 'yes' : 'no', had };
    const first = isNeeded === true ? 'yes' : this.#usedBefore.has(nic.name) ? 'before' : 'no';
    return { need: known?.need ?? first, had };
  }

  #troublesOf(nic: Nic, host: HostView): readonly NicTrouble[] {
    const { ifIndex, name, up } = nic;
    const { had = {} } = this.#seen.get(ifIndex) ?? {};
    const lost = FAMILIES.flatMap((family) => {
      const before = had[family];
      if (before === undefined || subnetsOf(nic, family).length > 0) return [];
      // Not a fault if the address was moved to another NIC, which now serves the subnet.
      return before.subnets.every((subnet) => isElsewhere(subnet, host)) ? [] : [before];
    });
    const isUnknown = Object.keys(had).length === 0;
    if (!up) {
      const subnets = [...nic.subnets, ...lost.flatMap((each) => each.subnets)];
      return subnets.length === 0 && !isUnknown ? [] : [{ kind: 'down', ifIndex, name, subnets }];
    }
    if (isUnknown) return [{ kind: 'no-address', ifIndex, name, subnets: [] }];
    return lost.map(({ subnets, own }) => ({
      kind: 'no-address',
      ifIndex,
      name,
      subnets,
      ...(own === undefined ? {} : { lost: own }),
    }));
  }
}

function isWell({ up, subnets }: Nic): boolean {
  return up && subnets.length > 0;
}

function subnetsOf({ subnets }: Nic, family: Family): readonly Prefix[] {
  return subnets.filter(({ network }) => familyOf(network) === family);
}

function isElsewhere(subnet: Prefix, { nics }: HostView): boolean {
  const text = formatPrefix(subnet);
  return nics.some((nic) => nic.up && nic.subnets.some((other) => formatPrefix(other) === text));
}

/** The host's own address on the named NIC in one of the subnets, such as `10.0.0.11/24`. */
function ownIn(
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
