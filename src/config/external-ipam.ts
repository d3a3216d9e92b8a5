import { isLoopback } from '../lib/ip.ts';
import { nearest } from '../lib/text/suggest.ts';
import { isOfDhcp } from './config.ts';
import { DHCP } from './defaults.ts';
import { field, type Places, type PoolProblem } from './pools.ts';
import { formatValue, quote } from './problem.ts';

const ONLY_NETBOX = ['vrf', 'tenant', 'tags'] as const;

/** Finds conflicts within and between the unvalidated `[[ipam]]` and `[[pool]]` tables. */
export function registerProblems(registers: unknown, pools: unknown, places: Places): readonly PoolProblem[] {
  const list: readonly unknown[] = Array.isArray(registers) ? registers : [];
  const names = list.map((register) => field(register, 'name'));
  return [
    ...list.flatMap((register, index) => [
      ...repeatedName(names, index, places),
      ...typeProblems(register, index),
    ]),
    ...(Array.isArray(pools) ? pools : []).flatMap((pool: unknown, index) =>
      isOfDhcp(field(pool, 'ipam'), names) ? dhcpProblems(pool, index) : otherProblems(pool, index, names),
    ),
  ];
}

function repeatedName(
  names: readonly unknown[],
  index: number,
  { key, place }: Places,
): readonly PoolProblem[] {
  const name = names[index];
  const first = names.indexOf(name);
  if (typeof name !== 'string' || first === index) return [];
  const path = ['ipam', first, 'name'];
  const message = `expected a unique name, got ${quote(name)}, which is ${key(path)} on ${place(path)} too`;
  return [{ severity: 'error', path: ['ipam', index, 'name'], message }];
}

function typeProblems(register: unknown, index: number): readonly PoolProblem[] {
  const type = field(register, 'type');
  const hasToken = field(register, 'token_file') !== undefined;
  if (type === 'netbox' && !hasToken) {
    const message = 'expected a file with the token for NetBox, got none';
    return [{ severity: 'error', path: ['ipam', index, 'token_file'], message }];
  }
  const url = field(register, 'url');
  const exposedTo = hasToken && typeof url === 'string' ? plainHost(url) : undefined;
  const strange = ONLY_NETBOX.filter((key) => type === 'http' && field(register, key) !== undefined);
  return [
    ...(exposedTo === undefined ? [] : [exposed(index, exposedTo)]),
    ...strange.map((key): PoolProblem => {
      const message = 'expected this key only with type = "netbox", got type = "http"';
      return { severity: 'error', path: ['ipam', index, key], message };
    }),
  ];
}

/** Returns the URL's host if requests to it would cross the network unencrypted. */
function plainHost(url: string): string | undefined {
  const parsed = URL.parse(url);
  return parsed?.protocol === 'http:' && !isLoopback(parsed.hostname) ? parsed.hostname : undefined;
}

function exposed(index: number, host: string): PoolProblem {
  const message = `expected https, got http: anyone on the path between this host and ${host} can read the token in token_file`;
  return { severity: 'warning', path: ['ipam', index, 'url'], message };
}

/** Finds keys that are incompatible with DHCP, where the server chooses the address and each Service gets one lease. */
function dhcpProblems(pool: unknown, index: number): readonly PoolProblem[] {
  const error = (key: string, message: string, position: readonly number[] = []): PoolProblem => {
    return { severity: 'error', path: ['pool', index, key, ...position], message };
  };
  const addresses = field(pool, 'addresses');
  const texts: readonly unknown[] = Array.isArray(addresses) ? addresses : [];
  const kept = field(pool, 'keep_released');
  return [
    ...texts.flatMap((text, position) => {
      const isV6 = typeof text === 'string' && text.includes(':');
      return isV6
        ? error('addresses', `expected IPv4 with ipam = "dhcp", got ${quote(text)}`, [position])
        : [];
    }),
    ...(field(pool, 'multi') === true
      ? [error('multi', 'expected false with ipam = "dhcp", which leases one VIP per Service, got true')]
      : []),
    ...(kept === undefined || kept === 0
      ? []
      : [
          error(
            'keep_released',
            `expected 0 with ipam = "dhcp", because the DHCP server controls released addresses, got ${formatValue(kept)}`,
          ),
        ]),
  ];
}

function otherProblems(pool: unknown, index: number, names: readonly unknown[]): readonly PoolProblem[] {
  const message = 'has no effect without ipam = "dhcp" in the same pool';
  const unknown = unknownRegister(pool, index, names);
  // An unknown `ipam` name may be a misspelt "dhcp", so do not also warn about `max_leases`.
  if (unknown.length > 0 || field(pool, 'max_leases') === undefined) return unknown;
  return [{ severity: 'warning', path: ['pool', index, 'max_leases'], message }];
}

function unknownRegister(pool: unknown, index: number, names: readonly unknown[]): readonly PoolProblem[] {
  const name = field(pool, 'ipam');
  if (typeof name !== 'string' || names.includes(name)) return [];
  const known = names.filter((each) => typeof each === 'string');
  const listed = known.length === 0 ? '' : ` (${known.map(quote).join(', ')})`;
  const near = nearest(name, [...known, DHCP]);
  const hint = near === undefined ? '' : `; did you mean ${quote(near)}?`;
  const message = `expected "dhcp" or the name of an [[ipam]]${listed}, got ${quote(name)}${hint}`;
  return [{ severity: 'error', path: ['pool', index, 'ipam'], message }];
}
