/** Resolves the argument of `lbctl forget` to a host, and checks that the host may be forgotten. Pure. */

import { parseIp } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { KnownAddress } from '../state/hosts/host-addresses.ts';

export type KnownHosts = {
  /** The gossip members, including this host. `isRunning`: alive or suspect. */
  readonly members: readonly { readonly name: string; readonly node: string; readonly isRunning: boolean }[];
  /** The current and former IPs of members and Nodes. */
  readonly addresses: readonly Pick<KnownAddress, 'ip' | 'kind' | 'name' | 'node' | 'goneAt'>[];
};

/**
 * Returns the member name and Node name of the host to forget, or an error for the operator. `subject` is a name or an IP. The list
 * is empty for an unknown IP, and for a former IP of a host that still exists.
 */
export function namesToForget(subject: string, knownHosts: KnownHosts): Result<readonly string[], string> {
  const ip = parseIp(subject);
  if (ip === undefined) return resolveName(subject, knownHosts);
  const names = knownHosts.addresses.filter((address) => address.ip === ip).flatMap(({ name }) => name);
  const all = namesOf(names, knownHosts);
  return ok(all.some((name) => isInUse(name, knownHosts)) ? [] : all);
}

/** Whether a running host has this name or IP, which makes a request to forget it obsolete. */
export function isActiveHost(subject: string, { members, addresses }: KnownHosts): boolean {
  return (
    members.some(({ name, isRunning }) => isRunning && name === subject) ||
    addresses.some(({ ip, goneAt }) => ip === subject && goneAt === undefined)
  );
}

function resolveName(subject: string, knownHosts: KnownHosts): Result<readonly string[], string> {
  const sameName = knownHosts.members.filter(({ name }) => name === subject);
  const members = sameName.length > 0 ? sameName : knownHosts.members.filter(({ node }) => node === subject);
  const running = members.find(({ isRunning }) => isRunning);
  if (running !== undefined)
    return fail(`${running.name} still counts as running; stop lbd there, or wait until it is declared dead`);
  if (members.length === 0 && isInUse(subject, knownHosts))
    return fail(`the Node ${subject} still exists; run "kubectl delete node ${subject}" first`);
  const names = namesOf([subject], knownHosts).filter((name) => !isActiveHost(name, knownHosts));
  return names.length > 0
    ? ok(names)
    : fail(`no host is named ${JSON.stringify(subject)}; see "lbctl members"`);
}

/** Expands host names: returns both the member name and the Node name of each host that `names` refers to. */
function namesOf(names: readonly string[], { members, addresses }: KnownHosts): readonly string[] {
  const hosts = [...members, ...addresses.toSorted((left, right) => left.kind.localeCompare(right.kind))];
  const matches = hosts.filter(({ name, node }) => names.includes(name) || names.includes(node));
  return [...new Set(matches.flatMap(({ name, node }) => [name, node]))];
}

function isInUse(subject: string, knownHosts: KnownHosts): boolean {
  return (
    isActiveHost(subject, knownHosts) ||
    knownHosts.addresses.some(({ name, goneAt }) => name === subject && goneAt === undefined)
  );
}
