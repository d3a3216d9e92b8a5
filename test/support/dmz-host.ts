import assert from 'node:assert/strict';
import { parseConfig } from '../../src/config/parse.ts';
import { nicRules } from '../../src/daemon/controllers/network/nic-rules.ts';
import { buildHostView, hasLbdTag } from '../../src/iface/host/nic-selection.ts';
import type { IfIndex, KernelAddress, KernelRoute, Link } from '../../src/iface/types.ts';
import type { Ip } from '../../src/lib/ip.ts';
import { ETH0, ETH1, kernelAddress, link } from './fake-host.ts';

/** The pool's lines for a dual-stack VIP network on eth1. */
export const ADDRESSLESS = 'interfaces = ["eth1"]\nsubnets = ["203.0.113.0/27", "2001:db8:5::/64"]\n';

export type HostCase = {
  /** The lines of the pool after its addresses. */
  readonly pool?: string;
  /** The host's own addresses, as `192.0.2.2/24`. One with ` dynamic` after it expires, as from DHCP or SLAAC. */
  readonly onEth0?: readonly string[];
  readonly onEth1?: readonly string[];
  /** Further addresses, such as lbd's VIPs. */
  readonly ours?: readonly KernelAddress[];
  readonly links?: readonly Link[];
  readonly routes?: readonly KernelRoute[];
};

/** The configuration and kernel state of a host that has its addresses on eth0, and by default a VIP network on eth1. */
export function dmzHost({
  pool = ADDRESSLESS,
  onEth0 = ['192.168.1.2/24', 'fd00::2/64', 'fe80::2/64'],
  onEth1 = ['fe80::1/64'],
  ours = [],
  links = [],
  routes = [],
}: HostCase = {}) {
  const toml = `[[pool]]\nname = "dmz"\naddresses = ["203.0.113.2-203.0.113.9", "2001:db8:5::10-2001:db8:5::1f"]\n${pool}`;
  const parsed = parseConfig(toml, 'f', { hostName: 'edge-1' });
  assert.ok(parsed.ok);
  const { config } = parsed.value;
  const own = (ifIndex: IfIndex) => (text: string) => {
    const [ip, length, dynamic] = text.split(/[/ ]/);
    return kernelAddress(
      ifIndex,
      ip as Ip,
      Number(length),
      undefined,
      dynamic ? 600 : Number.POSITIVE_INFINITY,
    );
  };
  const kernel = {
    links: [link(ETH0, 'eth0'), link(ETH1, 'eth1'), ...links],
    addresses: [...onEth0.map(own(ETH0)), ...onEth1.map(own(ETH1)), ...ours],
    routes,
  };
  return { config, observed: { ...kernel, host: buildHostView(kernel, nicRules(config), hasLbdTag) } };
}
