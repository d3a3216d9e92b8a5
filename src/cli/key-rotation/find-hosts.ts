/** Logs in to all members of the cluster, one at a time, because ssh and sudo may ask questions. */

import type { Host, Member } from './host.ts';
import { missingMembers, Obstacles, onAll, reasonOf } from './obstacles.ts';

type Found = Pick<Host, 'self' | 'members' | 'check'>;

/** Logs in with ssh, or on this host if `destination` is undefined. Throws `LbdError`. */
export type Connect<Reached> = (destination: string | undefined) => Promise<Reached>;

/**
 * Resolves with a checked host for each member, or throws `Obstacles`. It begins with `destinations`, and tries the other members by
 * name and by IP. Each host says itself which member it is, so an ssh alias may have any name.
 */
export async function findHosts<Reached extends Found>(
  destinations: readonly (string | undefined)[],
  connect: Connect<Reached>,
): Promise<readonly Reached[]> {
  const hosts = new Map<string, Reached>();
  const lines: string[] = [];
  for (const destination of destinations) {
    const host = await connect(destination).catch((thrown: unknown) => {
      throw new Obstacles([`${destination ?? 'this host'}: ${reasonOf(thrown)}`]);
    });
    const [first = host] = hosts.values();
    if (!first.members.some((member) => isSame(member, host.self)))
      throw new Obstacles([`${destination}: ${host.self.name} is not in the cluster of ${first.self.name}`]);
    await onAll([host], () => host.check());
    hosts.set(host.self.name, host);
  }
  const members = hosts.values().next().value?.members ?? [];
  for (const member of members.filter(({ name, isDown }) => !isDown && !hosts.has(name))) {
    try {
      const host = await reach(member, connect);
      hosts.set(member.name, host);
      await host.check();
    } catch (thrown) {
      lines.push(`${member.name}: ${reasonOf(thrown)}`);
    }
  }
  const views = [...hosts].map(([name, host]) => ({ name, members: host.members }));
  lines.push(...missingMembers(views, new Set(members.map(({ name }) => name))));
  if (lines.length > 0) throw new Obstacles(lines);
  return [...hosts.values()];
}

async function reach<Reached extends Found>(member: Member, connect: Connect<Reached>): Promise<Reached> {
  const reasons: string[] = [];
  for (const destination of new Set([member.name, member.node, member.ip])) {
    try {
      const host = await connect(destination);
      if (isSame(member, host.self)) return host;
      reasons.push(`${destination} is ${host.self.name} at ${host.self.ip}`);
    } catch (thrown) {
      reasons.push(reasonOf(thrown));
    }
  }
  throw new Obstacles([
    ...new Set(reasons),
    'start the host if it is down, or pass the name and user with which you log in: lbctl keys rotate USER@HOST',
  ]);
}

/** Compares the IPs too, because another cluster may have the same names. */
function isSame(one: Member, other: Member): boolean {
  return one.name === other.name && one.ip === other.ip;
}
