import { isLoopback } from '../lib/ip.ts';
import { closestMatch } from '../lib/text/suggest.ts';
import { usesDhcp } from './config.ts';
import { DHCP } from './defaults.ts';
import { field, type KeyLocator, type PoolProblem } from './pools.ts';
import { formatValue, quote } from './problem.ts';

const NETBOX_ONLY_KEYS = ['vrf', 'tenant', 'tags'] as const;

/** Finds conflicts within and between the unvalidated `[[ipam]]` and `[[pool]]` tables. */
export function ipamProblems(tables: unknown, pools: unknown, locations: KeyLocator): readonly PoolProblem[] {
  const list: readonly unknown[] = Array.isArray(tables) ? tables : [];
  const names = list.map((table) => field(table, 'name'));
  return [
    ...list.flatMap((table, index) => [
      ...duplicateName(names, index, locations),
      ...typeProblems(table, index),
    ]),
    ...(Array.isArray(pools) ? pools : []).flatMap((pool: unknown, index) =>
      usesDhcp(field(pool, 'ipam'), names) ? dhcpProblems(pool, index) : unknownIpamName(pool, index, names),
    ),
  ];
}

function duplicateName(
  names: readonly unknown[],
  index: number,
  { key, locationOf }: KeyLocator,
): readonly PoolProblem[] {
  const name = names[index];
  const first = names.indexOf(name);
  if (typeof name !== 'string' || first === index) return [];
  const path = ['ipam', first, 'name'];
  const message = `expected a unique name, got ${quote(name)}, which is ${key(path)} on ${locationOf(path)} too`;
  return [{ severity: 'error', path: ['ipam', index, 'name'], message }];
}

function typeProblems(table: unknown, index: number): readonly PoolProblem[] {
  const type = field(table, 'type');
  const hasToken = field(table, 'token_file') !== undefined;
  if (type === 'netbox' && !hasToken) {
    const message = 'expected a file with the token for NetBox, got none';
    return [{ severity: 'error', path: ['ipam', index, 'token_file'], message }];
  }
  const url = field(table, 'url');
  const plaintextHost = hasToken && typeof url === 'string' ? unencryptedHostOf(url) : undefined;
  const netboxKeys = NETBOX_ONLY_KEYS.filter((key) => type === 'http' && field(table, key) !== undefined);
  return [
    ...(plaintextHost === undefined ? [] : [exposedTokenWarning(index, plaintextHost)]),
    ...netboxKeys.map((key): PoolProblem => {
      const message = 'expected this key only with type = "netbox", got type = "http"';
      return { severity: 'error', path: ['ipam', index, key], message };
    }),
  ];
}

/** Returns the URL's host if requests to it would cross the network unencrypted. */
function unencryptedHostOf(url: string): string | undefined {
  const parsed = URL.parse(url);
  return parsed?.protocol === 'http:' && !isLoopback(parsed.hostname) ? parsed.hostname : undefined;
}

function exposedTokenWarning(index: number, host: string): PoolProblem {
  const message = `expected https, got http: anyone on the path between this host and ${host} can read the token in token_file`;
  return { severity: 'warning', path: ['ipam', index, 'url'], message };
}

/** Finds keys that are incompatible with DHCP, where the server chooses the address and each Service gets one lease. */
function dhcpProblems(pool: unknown, index: number): readonly PoolProblem[] {
  const errorAt = (key: string, message: string, position: readonly number[] = []): PoolProblem => {
    return { severity: 'error', path: ['pool', index, key, ...position], message };
  };
  const addresses = field(pool, 'addresses');
  const texts: readonly unknown[] = Array.isArray(addresses) ? addresses : [];
  const keepReleased = field(pool, 'keep_released');
  return [
    ...texts.flatMap((text, position) => {
      const isV6 = typeof text === 'string' && text.includes(':');
      return isV6
        ? errorAt('addresses', `expected IPv4 with ipam = "dhcp", got ${quote(text)}`, [position])
        : [];
    }),
    ...(field(pool, 'multi') === true
      ? [errorAt('multi', 'expected false with ipam = "dhcp", which leases one VIP per Service, got true')]
      : []),
    ...(keepReleased === undefined || keepReleased === 0
      ? []
      : [
          errorAt(
            'keep_released',
            `expected 0 with ipam = "dhcp", because the DHCP server controls released addresses, got ${formatValue(keepReleased)}`,
          ),
        ]),
  ];
}

function unknownIpamName(pool: unknown, index: number, names: readonly unknown[]): readonly PoolProblem[] {
  const name = field(pool, 'ipam');
  if (typeof name !== 'string' || names.includes(name)) return [];
  const validNames = names.filter((each) => typeof each === 'string');
  const nameList = validNames.length === 0 ? '' : ` (${validNames.map(quote).join(', ')})`;
  const suggestion = closestMatch(name, [...validNames, DHCP]);
  const hint = suggestion === undefined ? '' : `; did you mean ${quote(suggestion)}?`;
  const message = `expected "dhcp" or the name of an [[ipam]]${nameList}, got ${quote(name)}${hint}`;
  return [{ severity: 'error', path: ['pool', index, 'ipam'], message }];
}
