/** Rewrites the host-specific values in a configuration copied from the inviting host: its IPs and its BGP router ID. Pure. */

import { createHash } from 'node:crypto';
import { formatKey, type KeyPath } from '../../config/problem.ts';
import { parseListen } from '../../config/schema/schema.ts';
import { type StringValue, stringValues } from '../../config/toml/locate.ts';
import {
  FAMILY_BITS,
  familyOf,
  formatEndpoint,
  type Ip,
  ipFromNumber,
  parseIp,
  prefixContains,
  prefixOf,
} from '../../lib/ip.ts';
import { appliesTo } from '../../lib/text/glob.ts';

export type OwnAddress = {
  readonly ip: Ip;
  readonly prefixLength: number;
  readonly nic: string;
  /** True if lbd uses this NIC for layer 2 VIPs, by default the one with the default route. */
  readonly isMain: boolean;
};

export type Hosts = {
  readonly from: string;
  /** Maps each IP of the inviting host to its NIC. Versions up to 0.2.0 do not send it. */
  readonly theirs: Readonly<Record<string, string>> | undefined;
  readonly ownName: string;
  /** This host's addresses, the most stable first. */
  readonly own: readonly OwnAddress[];
};

/** A message about a rewritten value. `isGuess`: this host has no corresponding IP, so the operator should check it. */
export type Change = { readonly text: string; readonly isGuess: boolean };

const HOST_KEY = /^(?:metrics\.listen|gossip\.bind|bgp\.router_id|bgp\.peer\.source)$/;

/** Replaces the host-specific values in place, preserving comments and layout. Returns invalid TOML unchanged. */
export function withOwnValues(
  text: string,
  hosts: Hosts,
): { readonly text: string; readonly changes: readonly Change[] } {
  const values = stringValues(text);
  const changes: Change[] = [];
  let adapted = '';
  let copied = 0;
  for (const [index, found] of values.entries()) {
    const replacement = replacementOf(found, values, hosts);
    if (replacement === undefined) continue;
    const { value, why, isGuess } = replacement;
    // Record the new value, so that `gossip.bind` does not get the same IP twice.
    if (keyOf(found.path) === 'gossip.bind') values[index] = { ...found, value };
    adapted += `${text.slice(copied, found.start)}"${value}"`;
    copied = found.end;
    const instead = `${formatKey(found.path)} is "${value}" here instead of ${hosts.from}'s "${found.value}"`;
    changes.push({ text: `${instead}: ${why}`, isGuess });
  }
  return { text: adapted + text.slice(copied), changes };
}

type Replacement = { readonly value: string; readonly why: string; readonly isGuess: boolean };

function replacementOf(
  found: StringValue,
  values: readonly StringValue[],
  hosts: Hosts,
): Replacement | undefined {
  const key = keyOf(found.path);
  if (!HOST_KEY.test(key)) return undefined;
  const listen = key === 'metrics.listen' ? parseListen(found.value) : undefined;
  const ip = listen?.ip ?? singleAddress(found.value);
  if (ip === undefined || hosts.own.some((own) => own.ip === ip)) return undefined;
  // Replace only the inviting host's IPs, as others may be meant for a third host. A router ID must always be unique.
  const isTheirs = !isAnyOrLoopback(ip) && (hosts.theirs === undefined || ip in hosts.theirs);
  if (key !== 'bgp.router_id' && !isTheirs) return undefined;
  if (key === 'bgp.peer.source' && !appliesTo(besides(found, 'hosts', values), hosts.ownName))
    return undefined;
  const own = counterpartOf(ip, hosts) ?? guess(key, ip, hosts);
  if (own === undefined) return undefined;
  // Skip the value if the configuration already lists this host's IP, as it may list every host's.
  if (alternativesTo(found, values).some(({ value }) => singleAddress(value) === own.ip)) return undefined;
  return { ...own, value: listen === undefined ? own.ip : formatEndpoint(own.ip, listen.port) };
}

type Choice = Omit<Replacement, 'value'> & { readonly ip: Ip };

/** Finds this host's IP in the same subnet, or else on the NIC of the same name (another rack, or `lo`). */
function counterpartOf(ip: Ip, { theirs, own }: Hosts): Choice | undefined {
  const inSubnet = own.find((each) => prefixContains(prefixOf(each.ip, each.prefixLength), ip));
  if (inSubnet !== undefined)
    return { ip: inSubnet.ip, why: "this host's address in that subnet", isGuess: false };
  const onNic = own.find((each) => each.nic === theirs?.[ip] && familyOf(each.ip) === familyOf(ip));
  return onNic && { ip: onNic.ip, why: `this host's address on ${onNic.nic}`, isGuess: false };
}

function guess(key: string, ip: Ip, { own, ownName }: Hosts): Choice | undefined {
  const guessed = (value: string): Choice => ({
    ip: value as Ip,
    why: 'this host has no address in that subnet, so check the value',
    isGuess: true,
  });
  // The metrics port has no authentication, so do not expose it on a network that the operator did not choose.
  if (key === 'metrics.listen') return guessed(familyOf(ip) === 'v4' ? '127.0.0.1' : '::1');
  const main = own.find((each) => each.isMain && familyOf(each.ip) === familyOf(ip));
  if (key !== 'bgp.router_id') return main && guessed(main.ip);
  const derived = BigInt(createHash('sha256').update(ownName).digest().readUInt32BE(0) || 1);
  return { ip: main?.ip ?? ipFromNumber('v4', derived), why: 'each host needs its own', isGuess: false };
}

/** Returns all values of the same key: the entries of `bind`, or the `source` of each peer for the same router. */
function alternativesTo(found: StringValue, values: readonly StringValue[]): readonly StringValue[] {
  const peerOf = (value: StringValue): string =>
    ['address', 'interface', 'gateway'].map((key) => besides(value, key, values)).join(' ');
  const key = keyOf(found.path);
  return values.filter(
    (other) => keyOf(other.path) === key && (key !== 'bgp.peer.source' || peerOf(other) === peerOf(found)),
  );
}

/** Returns the string values of another key in the same table. */
function besides({ path }: StringValue, key: string, values: readonly StringValue[]): readonly string[] {
  const wanted = [...path.slice(0, -1), key];
  return values
    .filter((other) => wanted.every((part, index) => other.path[index] === part))
    .map(({ value }) => value);
}

function keyOf(path: KeyPath): string {
  return path.filter((part) => typeof part === 'string').join('.');
}

/** Parses a single IP, with or without /32 or /128. A shorter prefix needs no rewriting, since it fits every host in it. */
function singleAddress(value: string): Ip | undefined {
  const [address = '', length] = value.split('/');
  const ip = parseIp(address);
  return ip !== undefined && (length === undefined || Number(length) === FAMILY_BITS[familyOf(ip)])
    ? ip
    : undefined;
}

function isAnyOrLoopback(ip: Ip): boolean {
  return ip === '::' || ip === '::1' || /^(?:0|127)\./.test(ip);
}
