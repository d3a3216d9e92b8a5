import { poolInterfaces } from '../../../config/pool-interfaces.ts';
import type { Config } from '../../../config/types.ts';
import { ebpfProxyOf } from '../../../iface/host/ebpf-proxy.ts';
import type { Nic } from '../../../iface/host/nic.ts';
import { nicMatcher } from '../../../iface/host/nic-rules.ts';
import type { Link } from '../../../iface/types.ts';

export type NeededLinksOptions = {
  readonly config: () => Config;
  /** The names of the NICs that first had the default route. */
  readonly chosenNames: () => readonly string[];
  readonly nicsInUse: () => readonly Nic[];
};

/** Knows the links that lbd needs even while they have no address, and that it must therefore not take for pods' links. */
export class NeededLinks {
  /** The names of the NICs that carried VIPs in an earlier run. */
  previousNics: ReadonlySet<string> = new Set();
  readonly #options: NeededLinksOptions;
  #configured: { readonly config: Config; readonly matches: ReturnType<typeof nicMatcher> } | undefined;

  constructor(options: NeededLinksOptions) {
    this.#options = options;
  }

  has(link: Link): boolean {
    const { chosenNames, nicsInUse } = this.#options;
    return (
      this.#isConfigured(link) ||
      this.previousNics.has(link.name) ||
      chosenNames().includes(link.name) ||
      // Active-active VIPs have rules for each port of a NIC that is a bridge.
      nicsInUse().some(({ ifIndex }) => ifIndex === link.master) ||
      // The links by which lbd recognises Cilium and Calico's eBPF dataplane are veths.
      ebpfProxyOf([link], true) !== undefined
    );
  }

  #isConfigured({ name, altNames = [] }: Link): boolean {
    const config = this.#options.config();
    if (this.#configured?.config !== config)
      this.#configured = { config, matches: nicMatcher(linkRules(config)) };
    return this.#configured.matches({ names: [name], altNames, subnets: [] });
  }
}

/** Every name or pattern by which the configuration selects links on this host. */
function linkRules({ host, local, pools, interfaces, bgp, virtual }: Config): readonly string[] {
  return [
    ...local.interfaces,
    ...pools.flatMap((pool) => poolInterfaces(pool, host.node)),
    ...interfaces.map(({ name }) => name),
    ...(bgp?.peers.flatMap((peer) => peer.interface ?? []) ?? []),
    virtual.interface,
  ];
}
