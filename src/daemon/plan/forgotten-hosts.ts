import { parseIp } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { KnownAddress } from '../state/hosts/host-addresses.ts';

/** Decides which host `lbctl forget` means, and whether it may be forgotten. Pure. */

export type KnownHosts = {
  /** Includes this host. `isRunning`: alive or suspect. */
  readonly members: readonly { readonly name: string; readonly node: string; readonly isRunning: boolean }[];
  /** The present and former IPs of members and Nodes. */
  readonly addresses: readonly Pick<KnownAddress, 'ip' | 'kind' | 'name' | 'node' | 'goneAt'>[];
};

/**
 * The names that a removed host had, as a member and as a Node; the member's comes first. Empty for an IP that lbd does not know, or
 * whose host is still there with other IPs. Fails with a message for the operator.
 */
export function namesToForget(subject: string, known: KnownHosts): Result<readonly string[], string> {
  const ip = parseIp(subject);
  if (ip === undefined) return byName(subject, known);
  const names = known.addresses.filter((address) => address.ip === ip).flatMap(({ name }) => name);
  const all = namesOf(names, known);
  return ok(all.some((name) => isInUse(name, known)) ? [] : all);
}

/** Whether a host has this name or IP now. A request to forget it is then outdated. */
export function isBack(subject: string, { members, addresses }: KnownHosts): boolean {
  return (
    members.some(({ name, isRunning }) => isRunning && name === subject) ||
    addresses.some(({ ip, goneAt }) => ip === subject && goneAt === undefined)
  );
}

function byName(subject: string, known: KnownHosts): Result<readonly string[], string> {
  const named = known.members.filter(({ name }) => name === subject);
  const members = named.length > 0 ? named : known.members.filter(({ node }) => node === subject);
  const running = members.find(({ isRunning }) => isRunning);
  if (running !== undefined)
    return fail(`${running.name} still counts as running; stop lbd there, or wait until it is declared dead`);
  if (members.length === 0 && isInUse(subject, known))
    return fail(`the Node ${subject} still exists; run "kubectl delete node ${subject}" first`);
  const names = namesOf([subject], known).filter((name) => !isBack(name, known));
  return names.length > 0
    ? ok(names)
    : fail(`no host is named ${JSON.stringify(subject)}; see "lbctl members"`);
}

/** All names of the hosts that have one of these names. */
function namesOf(given: readonly string[], { members, addresses }: KnownHosts): readonly string[] {
  const hosts = [...members, ...addresses.toSorted((left, right) => left.kind.localeCompare(right.kind))];
  const found = hosts.filter(({ name, node }) => given.includes(name) || given.includes(node));
  return [...new Set(found.flatMap(({ name, node }) => [name, node]))];
}

function isInUse(subject: string, known: KnownHosts): boolean {
  return (
    isBack(subject, known) ||
    known.addresses.some(({ name, goneAt }) => name === subject && goneAt === undefined)
  );
}
