/** Finds firewall rules that drop clients' packets to a VIP with a source route (`iface/programming/source-routes.ts`). */

import type { Config } from '../../config/types.ts';
import { SOURCE_LINK } from '../../iface/host/helper-links.ts';
import type { Nic } from '../../iface/host/nic.ts';
import { type HostView, interfacesInUse, selectNic } from '../../iface/host/nic-selection.ts';
import { avoidsAnchor } from '../../iface/programming/anchor.ts';
import { needsSourceRoute, possibleSources } from '../../iface/programming/source-routes.ts';
import type { Service } from '../../kube/types.ts';
import { familyOf, type Ip, parseIp } from '../../lib/ip.ts';
import { listNames } from '../../lib/text/list-names.ts';
import type { HostPortSources } from './check-host-ports.ts';
import { note, type Remark, type Section, unseen, warning } from './check-report.ts';
import type { RunSystemProgram } from './system-program.ts';

const MAX_SERVICES_SHOWN = 3;

/** A rule that asks whether the destination is local on the incoming NIC, as in the strong host model (RFC 1122 3.3.4.2). */
type StrongHostRule = { readonly text: string; readonly fix: string };

const NFT_RULE = /\bfib daddr(?: \. mark)? \. iif type (?:vmap )?(?:!= )?(?:\{[^}]*)?\b(?:local|unicast)\b/;
const IPTABLES_RULE = /^-A .*--dst-type \S*LOCAL.* --limit-iface-in\b/;
/** The start of an nftables table that sees IPv4 packets, and is not one of lbd's. */
const IPV4_TABLE = /^(?:ip|inet|netdev|bridge) (?!lbd[- ])/;

export async function checkSourceRoutes(
  { local }: { readonly local: Pick<Config['local'], 'prefix'> },
  observed: { readonly host: HostView } | string,
  { run, services }: HostPortSources,
): Promise<Section> {
  const section = (...remarks: readonly Remark[]) => ({ title: 'Source ranges', remarks });
  if (typeof observed === 'string') return section();
  const { host } = observed;
  const hasSubnetPrefix = (nic: Nic) => local.prefix === 'subnet' || avoidsAnchor(nic, host);
  if (interfacesInUse(host).every(hasSubnetPrefix) && host.vipNetworks === undefined) return section();
  const rule = findStrongHostRule(run);
  if (rule === undefined) return section();
  const subject = `The firewall rule "${rule.text}"`;
  const listed = await services();
  if (!listed.ok)
    return section(
      unseen(
        `whether a Service's loadBalancerSourceRanges conflict with the firewall rule "${rule.text}": ${listed.error}.`,
      ),
    );
  const hasAnchor = (ip: Ip): boolean => {
    const selection = selectNic(ip, host);
    if (familyOf(ip) !== 'v4' || selection.kind !== 'nic') return false;
    return !hasSubnetPrefix(selection.nic) || selection.network !== undefined;
  };
  const isAffected = ({ sourceRanges, ingress }: Service) =>
    sourceRanges !== undefined &&
    ingress
      .flatMap(({ ip = '' }) => parseIp(ip) ?? [])
      .some((ip) => hasAnchor(ip) && needsSourceRoute(sourceRanges, possibleSources(ip, host)));
  const keys = listed.value.filter(isAffected).map(({ key }) => key);
  if (keys.length === 0)
    return section(
      note(
        `${subject} would block a Service whose loadBalancerSourceRanges include this host. There is none now.`,
      ),
    );
  const names = listNames(keys, MAX_SERVICES_SHOWN);
  return section(
    warning(
      `${subject} can block all clients of ${names} while this host owns the VIP. The loadBalancerSourceRanges include this host, so lbd ` +
        `makes the VIP local on ${SOURCE_LINK.name} instead of the NIC. Unless an earlier rule accepts traffic to your pools, ${rule.fix}.`,
    ),
  );
}

/** Finds nothing without root, which alone can read the rules. */
function findStrongHostRule(run: RunSystemProgram): StrongHostRule | undefined {
  const outputOf = (program: string, ...args: readonly string[]): string => {
    const output = run(program, args);
    return output?.ok ? output.value : '';
  };
  // Ask iptables first: nft shows its rules too, in another syntax. Legacy rules apply too, but iptables-nft does not list them.
  for (const program of ['iptables-save', 'iptables-legacy-save']) {
    const text = outputOf(program)
      .split('\n')
      .find((line) => IPTABLES_RULE.test(line));
    if (text !== undefined) return { text, fix: 'remove "--limit-iface-in" from it' };
  }
  const nftRule = outputOf('nft', '--stateless', '--terse', 'list', 'ruleset')
    .split(/^table /m)
    .filter((table) => IPV4_TABLE.test(table))
    .flatMap((table) => table.split('\n'))
    .find((line) => NFT_RULE.test(line) && !line.includes('meta nfproto ipv6'));
  return nftRule === undefined ? undefined : { text: nftRule.trim(), fix: 'remove ". iif" from it' };
}
