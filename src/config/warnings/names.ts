/** Warnings about interface, host and file names that are valid but probably mistyped, and so match nothing. */

import { parseIp, parseRange } from '../../lib/ip.ts';
import { appliesTo, matchesAny } from '../../lib/text/glob.ts';
import { nonAsciiIn } from '../../lib/text/non-ascii.ts';
import { poolsRestrictedBy } from '../bgp-problems.ts';
import { ALL_POOLS, NO_POOLS } from '../misreadings.ts';
import { type KeyPath, quote } from '../problem.ts';
import type { ConfigDocument } from '../schema/schema.ts';
import { separatorHint } from '../schema/shape.ts';
import { misreadIf, type Warning, type WarningCheck, type WarningContext } from './types.ts';

export const NAME_CHECKS: readonly WarningCheck[] = [
  interfaceNames,
  hostNames,
  nodeNames,
  pastedCharacters,
  kubectlNotation,
  keywordsAsSeeds,
];

type NameAtPath = readonly [KeyPath, string];

function entriesOf(path: KeyPath, names: readonly string[]): readonly NameAtPath[] {
  return names.map((name, index) => [[...path, index], name]);
}

function interfacesOf({ local, pool, interface: tables }: ConfigDocument): readonly NameAtPath[] {
  return [
    ...entriesOf(['local', 'interfaces'], local.interfaces),
    ...pool.flatMap(({ interfaces }, index) => entriesOf(['pool', index, 'interfaces'], interfaces)),
    ...pool.flatMap(({ node_interfaces: byNode = {} }, index) =>
      Object.entries(byNode).flatMap(([node, names]) =>
        entriesOf(['pool', index, 'node_interfaces', node], names),
      ),
    ),
    ...tables.map(({ name }, index): NameAtPath => [['interface', index, 'name'], name]),
  ];
}

function interfaceNames(document: ConfigDocument): readonly Warning[] {
  return interfacesOf(document).flatMap(([path, name]) => {
    const hint = interfaceHint(name);
    const message =
      hint === ''
        ? pastedCharacterText(name)
        : `expected the name of one network interface, got ${quote(name)}${hint}`;
    return message === undefined ? [] : { path, message, suspends: poolsOnInterface(path, document) };
  });
}

/** The pools that an interface name was meant to keep on layer 2. If it matches no NIC, their VIPs may be advertised as routed VIPs. */
function poolsOnInterface([table, index]: KeyPath, { pool }: ConfigDocument): readonly string[] {
  if (table === 'local') return ALL_POOLS;
  return table === 'pool' ? pool.filter((_, each) => each === index).map(({ name }) => name) : NO_POOLS;
}

function interfaceHint(name: string): string {
  const splitHint = separatorHint(name);
  if (splitHint !== '') return splitHint;
  // `ip address` shows a suffix such as `@if5`, which is not part of the name.
  const [baseName = name] = name.split('@');
  if (baseName !== name) return `; write ${quote(baseName)}`;
  if (parseIp(name) !== undefined)
    return '; to select an interface by its subnet, write a prefix such as "10.0.0.0/24"';
  // Catch keywords and regular expressions that other load balancers accept as interface names, but lbd does not.
  if (name === 'all') return '; write "*" for all interfaces';
  if (name === 'default' || name === 'auto') return ', which is not a keyword in lbd';
  return /[\^$[\]|+()\\]/.test(name) ? '; patterns support only * and ?, not regular expressions' : '';
}

function hostNames(
  { host, address, bgp }: ConfigDocument,
  { hostName, writtenHostName, hasHostFile }: WarningContext,
): readonly Warning[] {
  const lists = [
    ...address.map(({ hosts }, index) => ({ hosts, table: ['address', index], pools: NO_POOLS })),
    ...(bgp?.peer ?? []).map(({ hosts }, index) => ({
      hosts,
      table: ['bgp', 'peer', index],
      pools: NO_POOLS,
    })),
    ...(bgp?.advertise ?? []).map((rule, index) => ({
      hosts: rule.hosts,
      table: ['bgp', 'advertise', index],
      pools: poolsRestrictedBy(rule),
    })),
  ];
  // If `host.name` is itself an IP, as in some clusters, IPs in `hosts` are no mistake.
  const isNamedByAddress = parseIp(writtenHostName ?? '') !== undefined;
  const nameHint =
    parseIp(hostName) === undefined
      ? `this host's name is ${quote(hostName)}`
      : `if hosts are named by their IPs, set name = ${quote(hostName)} in [host]`;
  return lists.flatMap(({ hosts, table, pools }) => {
    // A ConfigMap that is checked alone is not on a host, so `host.name` is unknown.
    const suspends = hasHostFile ? pools : undefined;
    const isListed = appliesTo(hosts, hostName);
    return entriesOf([...table, 'hosts'], hosts).flatMap(([path, name]) => {
      const baseMessage = `expected a value of host.name, got ${quote(name)}`;
      if (!isNamedByAddress && looksLikeAddress(name))
        return [
          {
            path,
            message: `${baseMessage}, which looks like an IP address; ${nameHint}`,
            suspends,
          },
        ];
      const isLikelyTypo = !isListed && (name === host.node || isOtherSpelling(name, hostName));
      const message = `${baseMessage}, which does not match this host; did you mean ${quote(hostName)}?`;
      return isLikelyTypo
        ? [{ path, message, suspends: writtenHostName === undefined ? undefined : suspends }]
        : [];
    });
  });
}

/** Finds a key of `[pool.node_interfaces]` that is probably meant for this host, but is not the name of its Node. */
function nodeNames(
  { host, pool }: ConfigDocument,
  { hostName, writtenHostName, hasHostFile }: WarningContext,
): readonly Warning[] {
  if (!hasHostFile) return [];
  const node = host.node ?? hostName.toLowerCase();
  return pool.flatMap(({ name, node_interfaces: byNode = {} }, index) => {
    const keys = Object.keys(byNode);
    if (keys.some((key) => matchesAny([key.toLowerCase()], node))) return [];
    return keys.flatMap((key) => {
      const isMisspelt = isOtherSpelling(key, node);
      if (key !== hostName && !isMisspelt) return [];
      const isMisread = writtenHostName !== undefined || (host.node !== undefined && isMisspelt);
      return {
        path: ['pool', index, 'node_interfaces', key],
        message: `expected the name of a Node, got ${quote(key)}, which does not match this host; did you mean ${quote(node)}?`,
        suspends: isMisread ? [name] : undefined,
      };
    });
  });
}

/** Whether the name looks like an IP, a range, or a pattern such as `10.0.0.*`. */
function looksLikeAddress(name: string): boolean {
  return parseRange(name).ok || /^\d+\.\d+\.[\d.*?]+$/.test(name);
}

/** Whether the names differ only in case, or in that one has a domain. */
function isOtherSpelling(name: string, hostName: string): boolean {
  const [written, actual] = [name.toLowerCase(), hostName.toLowerCase()];
  return appliesTo([written], actual) || actual.startsWith(`${written}.`) || written.startsWith(`${actual}.`);
}

/** Letters are meant as written, except Greek and Cyrillic ones in a word with others, where they pass for Latin. */
const PROPER_LETTERS =
  /[\p{L}--\p{sc=Greek}--\p{sc=Cyrillic}]|\p{M}|(?<![\p{L}\d])[\p{sc=Greek}\p{sc=Cyrillic}]+(?![\p{L}\d])/gv;

function pastedCharacterText(name: string): string | undefined {
  const nonAscii = nonAsciiIn(name.replaceAll(PROPER_LETTERS, ''));
  return nonAscii === undefined ? undefined : `expected another name, got ${quote(name)}; ${nonAscii}`;
}

/** A file or context may really have such a name. If it does not, reading it fails. */
function pastedCharacters(document: ConfigDocument): readonly Warning[] {
  const { kubernetes, state, gossip, bgp, ipam } = document;
  const names: readonly (readonly [KeyPath, string | undefined])[] = [
    [['kubernetes', 'kubeconfig'], kubernetes.kubeconfig],
    [['kubernetes', 'context'], kubernetes.context],
    [['state', 'directory'], state.directory],
    [['gossip', 'key_file'], gossip?.key_file],
    ...ipam.map(({ token_file }, index) => [['ipam', index, 'token_file'], token_file] as const),
    ...(bgp?.peer ?? []).flatMap((peer, index) => [
      [['bgp', 'peer', index, 'interface'], peer.interface] as const,
      [['bgp', 'peer', index, 'password_file'], peer.password_file] as const,
    ]),
  ];
  return names.flatMap(([path, name = '']) => {
    const message = pastedCharacterText(name);
    return message === undefined ? [] : { path, message };
  });
}

/** Only a warning, because a namespace may really have that name. */
function kubectlNotation({ kubernetes: { config_map: written = '' } }: ConfigDocument): readonly Warning[] {
  const [, kind, name] = /^(configmaps?|cm)\/(.*)/.exec(written) ?? [];
  if (kind === undefined) return [];
  const message =
    `expected "namespace/name", got ${quote(written)}, which is kubectl's "kind/name" notation: lbd looks in the namespace ` +
    `${quote(kind)}; did you mean ${quote(`kube-system/${name}`)}?`;
  return [{ path: ['kubernetes', 'config_map'], message }];
}

function keywordsAsSeeds({ gossip }: ConfigDocument): readonly Warning[] {
  return entriesOf(['gossip', 'seeds'], gossip?.seeds ?? []).flatMap(([path, seed]) =>
    misreadIf(
      /^(?:kubernetes|k8s|auto)$/i.test(seed),
      path,
      `expected a host, got ${quote(seed)}, which lbd looks up in DNS; remove it, because lbd contacts the Nodes by default`,
    ),
  );
}
