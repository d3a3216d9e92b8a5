import assert from 'node:assert/strict';
import { parseConfig } from '../../src/config/parse.ts';
import { formatProblem } from '../../src/config/problem.ts';
import type { Config } from '../../src/config/types.ts';
import { nicRules } from '../../src/daemon/controllers/network/nic-rules.ts';
import type { ClusterNetwork } from '../../src/daemon/state/subnet-conflicts.ts';
import { buildHostView, type HostView, hasLbdTag } from '../../src/iface/host/nic-selection.ts';
import { IFF_UP } from '../../src/iface/netlink/netlink-constants.ts';
import type { IfIndex } from '../../src/iface/types.ts';
import { type Ip, type Prefix, parsePrefix } from '../../src/lib/ip.ts';
import { defaultRoute, kernelAddress, link } from './fake-host.ts';

/** Configurations and host views for unit tests of VIP networks. */

/** A pool that is the whole subnet of a separate network. It takes lines 1 to 6. */
export const DMZ_POOL = `[[pool]]
name = "dmz"
addresses = ["203.0.113.0/29"]
interfaces = ["eth1"]
subnets = ["203.0.113.0/29"]
gateways = ["203.0.113.1"]
`;

export const OUTSIDE_POOL = '[[pool]]\nname = "outside"\naddresses = ["198.51.100.8/30"]\nlayer2 = true\n';

/** The addresses of each NIC. `down` in the list takes the NIC's carrier, and `disabled` takes the NIC down. */
export type Nics = Readonly<Record<string, readonly string[]>>;

export const TWO_NICS: Nics = { eth0: ['192.0.2.2/24'], eth1: [] };

export function configOf(toml: string, hostName = 'h1'): Config {
  const parsed = parseConfig(toml, 'f', { hostName });
  assert.ok(parsed.ok, parsed.ok ? '' : parsed.error.map(formatProblem).join('\n'));
  return parsed.value.config;
}

export function prefix(text: string): Prefix {
  const parsed = parsePrefix(text);
  assert.ok(parsed.ok, text);
  return parsed.value;
}

/** The view of a host whose first NIC has the default route. */
export function hostViewOf(
  config: Config,
  nics = TWO_NICS,
  clusterNetworks: readonly ClusterNetwork[] = [],
  altNames: Readonly<Record<string, readonly string[]>> = {},
): HostView {
  const entries = Object.entries(nics).map(([name, texts], index) => ({
    name,
    texts,
    ifIndex: (index + 2) as IfIndex,
  }));
  const links = entries.map(({ name, texts, ifIndex }) => ({
    ...link(ifIndex, name),
    ...(altNames[name] && { altNames: altNames[name] }),
    ...(texts.includes('down') && { flags: IFF_UP }),
    ...(texts.includes('disabled') && { flags: 0 }),
  }));
  const addresses = entries.flatMap(({ texts, ifIndex }) =>
    texts
      .filter((text) => text !== 'down' && text !== 'disabled')
      .map((text) => {
        const [ip = '', length] = text.split('/');
        return kernelAddress(ifIndex, ip as Ip, Number(length), undefined, Number.POSITIVE_INFINITY);
      }),
  );
  const routes = [defaultRoute(2 as IfIndex, '192.0.2.1' as Ip)];
  return buildHostView({ links, addresses, routes }, nicRules(config, clusterNetworks), hasLbdTag);
}
