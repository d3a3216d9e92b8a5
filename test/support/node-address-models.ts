import { compareIps, familyOf, type Ip, parsePrefix, prefixContains } from '../../src/lib/ip.ts';
import type { LabHost } from './lab/lab-host.ts';

/**
 * Models of how other programs pick the node's own address from those of one NIC and one family. Each names the function that
 * it follows. Their input is the kernel's list, in the kernel's order.
 */

export type Listed = {
  readonly ip: Ip;
  readonly scope: string;
  readonly isSecondary: boolean;
  readonly isPermanent: boolean;
  readonly isDeprecated: boolean;
};

type Model = (addresses: readonly Listed[]) => Listed | undefined;

const SCOPES = ['global', 'site', 'link', 'host'];
const isLinkLocal = within('169.254.0.0/16', 'fe80::/10');
/** The part of Cilium's list that labs use. */
const isPrivate = within('10.0.0.0/8', '169.254.0.0/16', '192.168.0.0/16', 'fc00::/7', 'fe80::/10');

const firstGlobal: Model = (addresses) => addresses.find((address) => !isLinkLocal(address));

/** `WriteNodeConfig()` and `preferredIPv6Address()` in Cilium's pkg/datapath/linux/config/config.go. */
const ciliumFirst: Model = (addresses) =>
  addresses.find((address) => familyOf(address.ip) === 'v4' || !isLinkLocal(address));

/** `SortedAddresses()` in Cilium's pkg/datapath/tables/node_address.go, which pull request 46861 uses for IPv4. */
const ciliumSorted: Model = (addresses) => {
  if (addresses.some(({ ip }) => familyOf(ip) === 'v6')) return ciliumFirst(addresses);
  return addresses.toSorted(
    (a, b) =>
      Number(a.isSecondary) - Number(b.isSecondary) ||
      SCOPES.indexOf(a.scope) - SCOPES.indexOf(b.scope) ||
      Number(isPrivate(a)) - Number(isPrivate(b)) ||
      compareIps(a.ip, b.ip),
  )[0];
};

const MODELS = {
  /** `getMatchingGlobalIP()` in Kubernetes. */
  kubelet: firstGlobal,
  /** `FilteredEnumeration()`. */
  calico: firstGlobal,
  /** `GetInterfaceIP4Addrs()` and `GetInterfaceIP6Addrs()`, before and since flannel's pull request 2295. */
  flannelFirst: firstGlobal,
  flannelSorted: (addresses) => {
    const usable = addresses.filter((address) => !address.isDeprecated && !isLinkLocal(address));
    return usable.find(({ isPermanent }) => isPermanent) ?? usable[0];
  },
  ciliumFirst,
  ciliumSorted,
} satisfies Record<string, Model>;

/** The programs that would not pick `own`, with what they pick. */
export function misled(addresses: readonly Listed[], own: string): Record<string, string | undefined> {
  const ofFamily = addresses.filter(({ ip }) => familyOf(ip) === familyOf(own as Ip));
  const picks = Object.entries(MODELS).map(([name, model]) => [name, model(ofFamily)?.ip] as const);
  return Object.fromEntries(picks.filter(([, ip]) => ip !== own));
}

export async function listAddresses(host: LabHost): Promise<readonly Listed[]> {
  const { stdout } = await host.run(['ip', '-o', 'address', 'show', 'dev', 'eth0']);
  return stdout.split('\n').flatMap((line) => parse(line) ?? []);
}

/**
 * The list of a cilium-agent that read `atStart` and has run since, after each line of `ip -o monitor address dev eth0`. It appends
 * what is new to it, whatever the kernel's order is (`processBatch()` in pkg/datapath/linux/devices_controller.go).
 */
export function listsOfAgent(atStart: readonly Listed[], lines: readonly string[]): (readonly Listed[])[] {
  let list = atStart;
  return lines.map((line) => {
    const heard = parse(line);
    if (heard === undefined) return list;
    const isSame = ({ ip, scope, isSecondary }: Listed) =>
      ip === heard.ip && scope === heard.scope && isSecondary === heard.isSecondary;
    if (line.startsWith('Deleted')) list = list.filter((known) => !isSame(known));
    else if (!list.some(isSame)) list = [...list, heard];
    return list;
  });
}

function parse(line: string): Listed | undefined {
  const [, ip, scope] = / inet6? ([^ /]+).* scope (\w+)/.exec(line) ?? [];
  if (ip === undefined || scope === undefined) return undefined;
  const has = (flag: string) => line.includes(` ${flag} `);
  return {
    ip: ip as Ip,
    scope,
    isSecondary: has('secondary'),
    isPermanent: !has('dynamic'),
    isDeprecated: has('deprecated'),
  };
}

function within(...texts: readonly string[]): (address: Listed) => boolean {
  const prefixes = texts
    .map((text) => parsePrefix(text))
    .flatMap((parsed) => (parsed.ok ? [parsed.value] : []));
  return ({ ip }) => prefixes.some((prefix) => prefixContains(prefix, ip));
}
