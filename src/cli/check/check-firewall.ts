import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import type { GossipConfig } from '../../config/types.ts';
import { familyOf, type Ip, overlap, type Prefix, parseIp, prefixContains } from '../../lib/ip.ts';
import { type Remark, type Section, unseen, warning } from './check-report.ts';
import { incomingRules, type UfwRule } from './ufw-rules.ts';

/** Checks whether firewalld or ufw blocks a port that lbd needs. Rocky Linux, Fedora and openSUSE do so by default. */

export type FirewallSources = {
  /** Runs a program and returns its output; undefined if it is missing or fails. */
  readonly output: (program: string, args: readonly string[]) => string | undefined;
  /** Reads a file; undefined if it is unreadable. */
  readonly text: (path: string) => string | undefined;
};

/** A NIC through which other hosts connect. */
type Nic = { readonly name: string; readonly subnets: readonly Prefix[] };

/** A port that other hosts must be able to reach. */
type Port = {
  readonly number: number;
  readonly protocols: readonly ('tcp' | 'udp')[];
  /** Known IPs of other hosts, which may be outside the NICs' subnets. */
  readonly peers: readonly Ip[];
  /** The consequence of blocking the port, for the warning. */
  readonly effect: string;
  /** The name of a firewalld service that opens the port. */
  readonly service?: string;
  /** Returns the command that opens the port in a firewalld zone. */
  readonly firewalld: (zone: string) => string;
  readonly ufw: string;
};

/** The gossip port that the packaged firewalld service opens. */
const DEFAULT_PORT = 7946;
const TIMEOUT_MS = 3_000;
/** A placeholder for when no NIC is known. */
const SOME_NIC: Nic = { name: '', subnets: [] };

const SOURCES: FirewallSources = {
  output: (program, args) => {
    const { status, stdout } = spawnSync(program, args, { encoding: 'utf8', timeout: TIMEOUT_MS });
    return status === 0 ? stdout : undefined;
  },
  text: (path) => {
    try {
      return readFileSync(path, 'utf8');
    } catch {
      return undefined;
    }
  },
};

/** Warns if a firewall blocks the gossip port. */
export function checkFirewall(
  gossip: GossipConfig | undefined,
  nics: readonly Nic[],
  sources: FirewallSources = SOURCES,
): Section {
  return {
    title: 'Firewall',
    remarks: gossip === undefined ? [] : closed(gossipPort(gossip), nics, sources),
  };
}

/** Warns if a firewall blocks the port on which `lbctl invite` will listen for `minutes`. */
export function checkInvitePort(
  port: number,
  nic: Nic,
  minutes: number,
  sources: FirewallSources = SOURCES,
): readonly Remark[] {
  const opened: Port = {
    number: port,
    protocols: ['tcp'],
    peers: [],
    effect: 'no host can join',
    firewalld: (zone) => `firewall-cmd --zone=${zone} --add-port=${port}/tcp --timeout=${minutes}m`,
    ufw: `ufw allow ${port}/tcp (and afterwards: ufw delete allow ${port}/tcp)`,
  };
  return closed(opened, [nic], sources);
}

function gossipPort({ port, seeds }: GossipConfig): Port {
  const isDefault = port === DEFAULT_PORT;
  const what = isDefault ? '--add-service=lbd' : `--add-port=${port}/udp --add-port=${port}/tcp`;
  return {
    number: port,
    protocols: ['udp', 'tcp'],
    peers: seeds.flatMap(({ host }) => parseIp(host) ?? []),
    effect: 'other hosts cannot reach this one for gossip',
    ...(isDefault ? { service: 'lbd' } : {}),
    firewalld: (zone) => `firewall-cmd --permanent --zone=${zone} ${what} && firewall-cmd --reload`,
    ufw: `ufw allow ${port}`,
  };
}

function closed(port: Port, nics: readonly Nic[], sources: FirewallSources): readonly Remark[] {
  const names = nics.map(({ name }) => name);
  return [...firewalld(port, names, sources), ...ufw(port, nics.length > 0 ? nics : [SOME_NIC], sources)];
}

function firewalld(port: Port, nics: readonly string[], { output }: FirewallSources): readonly Remark[] {
  const ask = (...args: readonly string[]): string | undefined => output('firewall-cmd', args)?.trim();
  const zoneOf = (nic: string): string | undefined =>
    ask(`--get-zone-of-interface=${nic}`) ?? ask('--get-default-zone');
  const [first, ...others] = nics;
  if (first === undefined) return [];
  const zone = zoneOf(first);
  // Any user may query firewalld's state, but not its zones.
  if (zone === undefined) return ask('--state') === 'running' ? [hidden('firewalld', port)] : [];
  const zones = new Set([zone, ...others.flatMap((nic) => zoneOf(nic) ?? [])]);
  return [...zones].flatMap((name) => {
    const settings = ask(`--zone=${name}`, '--list-all');
    if (settings === undefined) return [hidden('firewalld', port)];
    return isOpen(settings, port) ? [] : [closedBy('firewalld', port, port.firewalld(name))];
  });
}

/** True if the `firewall-cmd --list-all` output in `zone` opens the port. Rich rules might open it, so they count as open. */
function isOpen(zone: string, { number, protocols, service }: Port): boolean {
  const field = (name: string): string => new RegExp(`^ *${name}: *(.*)$`, 'm').exec(zone)?.[1] ?? '';
  const ranges = field('ports').split(' ');
  return (
    field('target') === 'ACCEPT' ||
    /^\s*rule /m.test(zone) ||
    (service !== undefined && field('services').split(' ').includes(service)) ||
    protocols.every((protocol) =>
      ranges.some((range) => {
        const [ports = '', of] = range.split('/');
        return of === protocol && isWithin(number, ports.split('-'));
      }),
    )
  );
}

function ufw(port: Port, nics: readonly Nic[], { text }: FirewallSources): readonly Remark[] {
  if (!/^ENABLED=yes$/im.test(text('/etc/ufw/ufw.conf') ?? '')) return [];
  if (/^DEFAULT_INPUT_POLICY="?ACCEPT/m.test(text('/etc/default/ufw') ?? '')) return [];
  for (const nic of nics) {
    const hasOnlyV6 =
      nic.subnets.length > 0 && nic.subnets.every(({ network }) => familyOf(network) === 'v6');
    const file = text(hasOnlyV6 ? '/etc/ufw/user6.rules' : '/etc/ufw/user.rules');
    if (file === undefined) return [hidden('ufw', port)];
    const rules = incomingRules(file).filter((rule) => opens(rule, port, nic));
    const isAllowed = port.protocols.every((wanted) =>
      rules.some(({ protocol }) => protocol === 'any' || protocol === wanted),
    );
    if (!isAllowed) return [closedBy('ufw', port, port.ufw)];
  }
  return [];
}

/** True if a ufw rule opens the port. A rule for part of the subnet counts, since the other hosts' IPs may be unknown. */
function opens(rule: UfwRule, { number, peers }: Port, { name, subnets }: Nic): boolean {
  const isHere = (prefix: Prefix): boolean =>
    prefix.length === 0 || subnets.some((subnet) => overlap(subnet, prefix));
  return (
    (rule.nic.endsWith('+') ? name.startsWith(rule.nic.slice(0, -1)) : name === rule.nic) &&
    (isHere(rule.source) || peers.some((peer) => prefixContains(rule.source, peer))) &&
    isHere(rule.destination) &&
    rule.ports.some((each) => each === 'any' || isWithin(number, each.split(':')))
  );
}

/** True if `port` is in a range given as `[first, last]` or `[port]`. */
function isWithin(port: number, [first = '', last = first]: readonly string[]): boolean {
  return Number(first) <= port && port <= Number(last);
}

function closedBy(firewall: string, { number, effect }: Port, command: string): Remark {
  return warning(`${firewall} blocks port ${number}, so ${effect}. To open it: ${command}`);
}

function hidden(firewall: string, { number }: Port): Remark {
  return unseen(`whether ${firewall} blocks port ${number}: only root can read its rules`);
}
