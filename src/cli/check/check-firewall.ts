/** Checks whether firewalld or ufw blocks a port that lbd needs, as on a default Rocky Linux, Fedora or openSUSE. */

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import type { GossipConfig } from '../../config/types.ts';
import { familyOf, type Ip, type Prefix, parseIp, prefixContains, prefixesOverlap } from '../../lib/ip.ts';
import { type Remark, type Section, unseen, warning } from './check-report.ts';
import { incomingRules, type UfwRule } from './ufw-rules.ts';

export type FirewallSources = {
  /** Runs a program and returns its output; undefined if it is missing or fails. */
  readonly run: (program: string, args: readonly string[]) => string | undefined;
  readonly readFile: (path: string) => string | undefined;
};

/** A NIC through which other hosts connect. */
type Nic = { readonly name: string; readonly subnets: readonly Prefix[] };

/** A port that other hosts must be able to reach. */
type RequiredPort = {
  readonly number: number;
  readonly protocols: readonly ('tcp' | 'udp')[];
  /** Known IPs of other hosts, which may be outside the NICs' subnets. */
  readonly peerIps: readonly Ip[];
  readonly effectIfBlocked: string;
  readonly firewalldService?: string;
  /** Returns the command that opens the port in a firewalld zone. */
  readonly firewalldCommand: (zone: string) => string;
  readonly ufwCommand: string;
};

/** The default gossip port. The firewalld service that lbd's package installs opens only this port. */
const DEFAULT_GOSSIP_PORT = 7946;
const PROGRAM_TIMEOUT_MS = 3_000;
const UNKNOWN_NIC: Nic = { name: '', subnets: [] };

const DEFAULT_SOURCES: FirewallSources = {
  run: (program, args) => {
    const { status, stdout } = spawnSync(program, args, { encoding: 'utf8', timeout: PROGRAM_TIMEOUT_MS });
    return status === 0 ? stdout : undefined;
  },
  readFile: (path) => {
    try {
      return readFileSync(path, 'utf8');
    } catch {
      return undefined;
    }
  },
};

export function checkFirewall(
  gossip: GossipConfig | undefined,
  nics: readonly Nic[],
  sources: FirewallSources = DEFAULT_SOURCES,
): Section {
  return {
    title: 'Firewall',
    remarks: gossip === undefined ? [] : checkPort(gossipPort(gossip), nics, sources),
  };
}

/** Warns if a firewall blocks the port of `lbctl invite`. The suggested firewalld rule expires after `minutes`. */
export function checkInvitePort(
  port: number,
  nic: Nic,
  minutes: number,
  sources: FirewallSources = DEFAULT_SOURCES,
): readonly Remark[] {
  const invitePort: RequiredPort = {
    number: port,
    protocols: ['tcp'],
    peerIps: [],
    effectIfBlocked: 'no host can join',
    firewalldCommand: (zone) => `firewall-cmd --zone=${zone} --add-port=${port}/tcp --timeout=${minutes}m`,
    ufwCommand: `ufw allow ${port}/tcp (and afterwards: ufw delete allow ${port}/tcp)`,
  };
  return checkPort(invitePort, [nic], sources);
}

function gossipPort({ port, seeds }: GossipConfig): RequiredPort {
  const isDefault = port === DEFAULT_GOSSIP_PORT;
  const addFlags = isDefault ? '--add-service=lbd' : `--add-port=${port}/udp --add-port=${port}/tcp`;
  return {
    number: port,
    protocols: ['udp', 'tcp'],
    peerIps: seeds.flatMap(({ host }) => parseIp(host) ?? []),
    effectIfBlocked: 'other hosts cannot reach this one for gossip',
    ...(isDefault ? { firewalldService: 'lbd' } : {}),
    firewalldCommand: (zone) =>
      `firewall-cmd --permanent --zone=${zone} ${addFlags} && firewall-cmd --reload`,
    ufwCommand: `ufw allow ${port}`,
  };
}

function checkPort(port: RequiredPort, nics: readonly Nic[], sources: FirewallSources): readonly Remark[] {
  const names = nics.map(({ name }) => name);
  return [...firewalld(port, names, sources), ...ufw(port, nics.length > 0 ? nics : [UNKNOWN_NIC], sources)];
}

function firewalld(port: RequiredPort, nics: readonly string[], { run }: FirewallSources): readonly Remark[] {
  const query = (...args: readonly string[]): string | undefined => run('firewall-cmd', args)?.trim();
  const zoneOf = (nic: string): string | undefined =>
    query(`--get-zone-of-interface=${nic}`) ?? query('--get-default-zone');
  const [first, ...others] = nics;
  if (first === undefined) return [];
  const zone = zoneOf(first);
  // firewalld did not report the NIC's zone. Either it is off, or this user is not root. Any user may query `--state` to find out.
  if (zone === undefined) return query('--state') === 'running' ? [uncheckedRemark('firewalld', port)] : [];
  const zones = new Set([zone, ...others.flatMap((nic) => zoneOf(nic) ?? [])]);
  return [...zones].flatMap((name) => {
    const zoneListing = query(`--zone=${name}`, '--list-all');
    if (zoneListing === undefined) return [uncheckedRemark('firewalld', port)];
    return zoneOpensPort(zoneListing, port)
      ? []
      : [blockedWarning('firewalld', port, port.firewalldCommand(name))];
  });
}

/** True if a firewalld zone opens the port, given its `firewall-cmd --list-all` output. Any rich rule is assumed to open it. */
function zoneOpensPort(zoneListing: string, { number, protocols, firewalldService }: RequiredPort): boolean {
  const field = (name: string): string => new RegExp(`^ *${name}: *(.*)$`, 'm').exec(zoneListing)?.[1] ?? '';
  const ranges = field('ports').split(' ');
  return (
    field('target') === 'ACCEPT' ||
    /^[ \t]*rule /m.test(zoneListing) ||
    (firewalldService !== undefined && field('services').split(' ').includes(firewalldService)) ||
    protocols.every((protocol) =>
      ranges.some((range) => {
        const [ports = '', rangeProtocol] = range.split('/');
        return rangeProtocol === protocol && isPortInRange(number, ports.split('-'));
      }),
    )
  );
}

function ufw(port: RequiredPort, nics: readonly Nic[], { readFile }: FirewallSources): readonly Remark[] {
  if (!/^ENABLED=yes$/im.test(readFile('/etc/ufw/ufw.conf') ?? '')) return [];
  if (/^DEFAULT_INPUT_POLICY="?ACCEPT/m.test(readFile('/etc/default/ufw') ?? '')) return [];
  for (const nic of nics) {
    const hasOnlyV6 =
      nic.subnets.length > 0 && nic.subnets.every(({ network }) => familyOf(network) === 'v6');
    const rulesText = readFile(hasOnlyV6 ? '/etc/ufw/user6.rules' : '/etc/ufw/user.rules');
    if (rulesText === undefined) return [uncheckedRemark('ufw', port)];
    const rules = incomingRules(rulesText).filter((rule) => ruleOpensPort(rule, port, nic));
    const isAllowed = port.protocols.every((wanted) =>
      rules.some(({ protocol }) => protocol === 'any' || protocol === wanted),
    );
    if (!isAllowed) return [blockedWarning('ufw', port, port.ufwCommand)];
  }
  return [];
}

/** True if a ufw rule opens the port to other hosts. Their IPs may be unknown, so allowing any part of the NIC's subnet is enough. */
function ruleOpensPort(rule: UfwRule, { number, peerIps }: RequiredPort, { name, subnets }: Nic): boolean {
  const overlapsNic = (prefix: Prefix): boolean =>
    prefix.length === 0 || subnets.some((subnet) => prefixesOverlap(subnet, prefix));
  return (
    (rule.nic.endsWith('+') ? name.startsWith(rule.nic.slice(0, -1)) : name === rule.nic) &&
    (overlapsNic(rule.source) || peerIps.some((peer) => prefixContains(rule.source, peer))) &&
    overlapsNic(rule.destination) &&
    rule.ports.some((each) => each === 'any' || isPortInRange(number, each.split(':')))
  );
}

function isPortInRange(port: number, [first = '', last = first]: readonly string[]): boolean {
  return Number(first) <= port && port <= Number(last);
}

function blockedWarning(
  firewall: string,
  { number, effectIfBlocked }: RequiredPort,
  command: string,
): Remark {
  return warning(`${firewall} blocks port ${number}, so ${effectIfBlocked}. To open it: ${command}`);
}

function uncheckedRemark(firewall: string, { number }: RequiredPort): Remark {
  return unseen(`whether ${firewall} blocks port ${number}: only root can read its rules`);
}
