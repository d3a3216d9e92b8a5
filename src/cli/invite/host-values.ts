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
  readonly isOnVipNic: boolean;
};

export type HostPair = {
  readonly inviterName: string;
  /** Maps each IP of the inviting host to its NIC. */
  readonly inviterNics: Readonly<Record<string, string>>;
  readonly ownName: string;
  /** This host's addresses, the most stable first. */
  readonly ownAddresses: readonly OwnAddress[];
};

/** A message about a copied setting that was adapted to this host. With `isGuess`, the operator should check the new value. */
export type ValueChange = { readonly text: string; readonly isGuess: boolean };

const HOST_SPECIFIC_KEY = /^(?:metrics\.listen|gossip\.bind|bgp\.router_id|bgp\.peer\.source)$/;

/** Replaces the inviting host's IPs in TOML text with this host's, preserving comments and layout. Returns invalid TOML unchanged. */
export function withOwnValues(
  text: string,
  hosts: HostPair,
): { readonly text: string; readonly changes: readonly ValueChange[] } {
  const values = stringValues(text);
  const changes: ValueChange[] = [];
  let adaptedText = '';
  let copiedUpTo = 0;
  for (const [index, entry] of values.entries()) {
    const replacement = replacementOf(entry, values, hosts);
    if (replacement === undefined) continue;
    const { value, reason, isGuess } = replacement;
    // Record the new IP, so that a later entry of the `gossip.bind` list is not replaced with the same one.
    if (keyOf(entry.path) === 'gossip.bind') values[index] = { ...entry, value };
    adaptedText += `${text.slice(copiedUpTo, entry.start)}"${value}"`;
    copiedUpTo = entry.end;
    const message = `${formatKey(entry.path)} is "${value}" here instead of ${hosts.inviterName}'s "${entry.value}"`;
    changes.push({ text: `${message}: ${reason}`, isGuess });
  }
  return { text: adaptedText + text.slice(copiedUpTo), changes };
}

type Replacement = { readonly value: string; readonly reason: string; readonly isGuess: boolean };

function replacementOf(
  entry: StringValue,
  values: readonly StringValue[],
  hosts: HostPair,
): Replacement | undefined {
  const key = keyOf(entry.path);
  if (!HOST_SPECIFIC_KEY.test(key)) return undefined;
  const listen = key === 'metrics.listen' ? parseListen(entry.value) : undefined;
  const ip = listen?.ip ?? singleAddress(entry.value);
  if (ip === undefined || hosts.ownAddresses.some((choice) => choice.ip === ip)) return undefined;
  // Replace an IP only if it belongs to the inviting host. Always replace the BGP router ID, which must be unique.
  const isInviterIp = !isAnyOrLoopback(ip) && ip in hosts.inviterNics;
  if (key !== 'bgp.router_id' && !isInviterIp) return undefined;
  if (key === 'bgp.peer.source' && !appliesTo(siblingValues(entry, 'hosts', values), hosts.ownName))
    return undefined;
  const choice = counterpartOf(ip, hosts) ?? guessIp(key, ip, hosts);
  if (choice === undefined) return undefined;
  // Leave the value alone if this host's IP is already configured next to it: the configuration may list the IPs of all hosts.
  if (alternativesTo(entry, values).some(({ value }) => singleAddress(value) === choice.ip)) return undefined;
  return { ...choice, value: listen === undefined ? choice.ip : formatEndpoint(choice.ip, listen.port) };
}

type ReplacementIp = Omit<Replacement, 'value'> & { readonly ip: Ip };

/** Finds this host's counterpart of the inviting host's IP. Prefers an IP in the same subnet, then an IP on the NIC of the same name. */
function counterpartOf(ip: Ip, { inviterNics, ownAddresses }: HostPair): ReplacementIp | undefined {
  const inSubnet = ownAddresses.find((each) => prefixContains(prefixOf(each.ip, each.prefixLength), ip));
  if (inSubnet !== undefined)
    return { ip: inSubnet.ip, reason: "this host's address in that subnet", isGuess: false };
  const onNic = ownAddresses.find(
    (each) => each.nic === inviterNics[ip] && familyOf(each.ip) === familyOf(ip),
  );
  return onNic && { ip: onNic.ip, reason: `this host's address on ${onNic.nic}`, isGuess: false };
}

function guessIp(key: string, ip: Ip, { ownAddresses, ownName }: HostPair): ReplacementIp | undefined {
  const guessed = (value: string): ReplacementIp => ({
    ip: value as Ip,
    reason: 'this host has no address in that subnet, so check the value',
    isGuess: true,
  });
  // Fall back to loopback for metrics: the port has no authentication, so do not expose it on a network that the operator did not choose.
  if (key === 'metrics.listen') return guessed(familyOf(ip) === 'v4' ? '127.0.0.1' : '::1');
  const main = ownAddresses.find((each) => each.isOnVipNic && familyOf(each.ip) === familyOf(ip));
  if (key !== 'bgp.router_id') return main && guessed(main.ip);
  const hashedId = BigInt(createHash('sha256').update(ownName).digest().readUInt32BE(0) || 1);
  return { ip: main?.ip ?? ipFromNumber('v4', hashedId), reason: 'each host needs its own', isGuess: false };
}

/** Returns the settings that may already list this host's IP: all `gossip.bind` entries, or each `source` for the same BGP router. */
function alternativesTo(entry: StringValue, values: readonly StringValue[]): readonly StringValue[] {
  const peerOf = (value: StringValue): string =>
    ['address', 'interface', 'gateway'].map((key) => siblingValues(value, key, values)).join(' ');
  const key = keyOf(entry.path);
  return values.filter(
    (other) => keyOf(other.path) === key && (key !== 'bgp.peer.source' || peerOf(other) === peerOf(entry)),
  );
}

/** Returns the string values of `key` in the TOML table that contains the given value. */
function siblingValues(
  { path }: StringValue,
  key: string,
  values: readonly StringValue[],
): readonly string[] {
  const siblingPath = [...path.slice(0, -1), key];
  return values
    .filter((other) => siblingPath.every((part, index) => other.path[index] === part))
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
