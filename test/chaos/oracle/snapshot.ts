/** A host's state as lines that are equal whenever the state is, for the checks that compare two points in time. */

import type { StatusDocument } from '../../../src/daemon/types.ts';
import type { Complaint } from './types.ts';

/** The lines of each host. */
export type Snapshot = ReadonlyMap<string, readonly string[]>;
type Link = { readonly ifindex: number; readonly ifname: string };

/** lbd's marks and routing tables are numbered from here by interface index, which a reboot changes. */
const FIRST_NIC_NUMBER = 1_000_000_000;

/** State that outlasts its cause on purpose. */
const LINGERING = [
  /^(link|multicast .*) kube-lb0/,
  /^problem (settings-undone|address-was-silent)/,
  /^nft \w+ lbd-(dead-nodes|.*trial)/,
  // What recent clients have caused.
  /^nft \w+ lbd-observer set (?!ports|nics|pod-vips)\S+ has/,
  /^nft \w+ lbd-replies set (heard|replied)-\d+ has/,
  // Rules and next hops for old connections. The sets and maps that steer new connections are compared.
  /^nft ip6? lbd(-spread\S*|-served\S*)?( |$)/,
  /^nft netdev lbd(?! set addresses-v\d has)/,
  /^nft \w+ lbd-datagrams(?! set addresses has)/,
  /^nft \w+ lbd-egress(?! map pods has)/,
  /^nft \w+ lbd-node-ports(?! map)/,
  /^nft \w+ lbd-replies set own-marks/,
  /^(24\d\.|fe80::6c62:)/,
];

/** The automatic return paths, which come with the link of routed VIPs. */
const WITH_ROUTED_LINK = [
  /^nft \w+ lbd-replies/,
  /^v\d rule 10785: .* fwmark 0x7/,
  / via \S+ dev eth0 table 117\d{6} /,
];

export function* differences(kind: string, before: Snapshot, after: Snapshot): Generator<Complaint> {
  const hasRoutedLink = (lines: readonly string[] = []) => lines.includes('link kube-lb0');
  for (const [host, lines] of before) {
    const isLinkSame = hasRoutedLink(lines) === hasRoutedLink(after.get(host));
    const ignored = isLinkSame ? LINGERING : [...LINGERING, ...WITH_ROUTED_LINK];
    const compared = (all: readonly string[] = []) =>
      new Set(all.filter((line) => !ignored.some((pattern) => pattern.test(line))));
    const [old, current] = [compared(lines), compared(after.get(host))];
    for (const line of old.difference(current)) yield { kind, text: `${host} has lost: ${line}` };
    for (const line of current.difference(old)) yield { kind, text: `${host} has gained: ${line}` };
  }
}

/** Takes the output of `ip` and of `nft`. */
export function kernelLines(links: readonly Link[], network: string, ruleset: string): readonly string[] {
  const nicOf = (number: string) =>
    links.find(({ ifindex }) => FIRST_NIC_NUMBER + ifindex === Number(number))?.ifname ?? number;
  return [...links.map(({ ifname }) => `link ${ifname}`), ...network.split('\n'), ...nftLines(ruleset)]
    .filter((line) => line !== '' && !line.includes('pod0'))
    .map((line) =>
      line
        .replace(/\\.*| (expires|timeout) -?\w+/g, '')
        .replace(/\b\d{10}\b/g, nicOf)
        .replace(/\s+/g, ' '),
    );
}

/** A line for each table, rule and element of lbd. nft prints two spaces after the name of a table that has an owner. */
function* nftLines(ruleset: string): Generator<string> {
  for (const [, table, body = ''] of ruleset.matchAll(/^table (\w+ lbd\S*) +\{(.*?)^\}/gms)) {
    yield `nft ${table}`;
    for (const [, part = '', content = ''] of withStableNames(body).matchAll(
      /^\t(\w+ \S+) \{\n(.*?)^\t\}/gms,
    )) {
      const entries = part.startsWith('chain')
        ? content.trim().split('\n')
        : /elements = \{(.*)\}/s.exec(content)?.[1]?.split(',');
      for (const entry of entries ?? []) yield `nft ${table} ${part} has ${entry.trim()}`;
    }
  }
}

/** The MTU relay numbers its chains in the order in which it creates them. This names each after the hosts that it relays to. */
function withStableNames(body: string): string {
  const chains = body.matchAll(/^\tchain (hosts-\d+) \{\n(.*?)^\t\}/gms);
  const names = new Map(
    chains.map(([, name, rules = '']) => [
      name,
      `hosts-${rules
        .match(/(?<=dup to )\S+/g)
        ?.sort()
        .join('+')}`,
    ]),
  );
  return body.replace(/\bhosts-\d+/g, (name) => names.get(name) ?? name);
}

/** Omits why a Service is refused. Only the allocator knows that at once; other hosts read a condition that may be 5 minutes old. */
export function statusLines({
  services,
  pools,
  addresses,
  problems,
  election,
  bgp,
}: StatusDocument): readonly string[] {
  const lines = (name: string, entries: readonly object[] = [], keys?: string[]) =>
    entries.map((entry) => `${name} ${JSON.stringify(entry, keys)}`);
  return [
    ...lines(
      'service',
      services.map((each) => (each.state === 'refused' ? { ...each, reason: '' } : each)),
    ),
    ...lines('pool', pools),
    ...lines('address', addresses, ['ip', 'kind', 'state', 'prefixLength', 'reason']),
    ...lines('owner', election?.owners, ['ip', 'state', 'owner', 'heir', 'reason']),
    ...lines('peer', bgp?.peers, ['state', 'advertised', 'v4', 'v6', 'bfd']),
    ...problems.map(
      ({ code, text }) => `problem ${code} ${code === 'service-refused' ? text.split(':')[0] : text}`,
    ),
  ];
}
