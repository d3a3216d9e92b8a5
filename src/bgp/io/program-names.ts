/**
 * Names the routing program that owns a socket. The daemon may not read other processes' descriptors, so it looks for a well-known
 * process with the socket's network namespace, uid and cgroup. It never names the user, because the uid may be a container's.
 */

import { readdirSync, statSync } from 'node:fs';
import type { Compat } from '../../lib/compat.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import type { SocketRow } from '../../sys/sockets/socket-table.ts';

export const UNKNOWN_PROGRAM = 'another program';
const OR = ' or ';

/** `partOf` lists the load balancers that may speak BGP through the program. */
const PROGRAMS: readonly { name: string; commands: readonly string[]; partOf: Compat }[] = [
  { name: 'BIRD', commands: ['bird', 'bird6'], partOf: ['purelb'] },
  { name: 'FRR', commands: ['bgpd', 'bfdd'], partOf: ['metallb', 'purelb'] },
  { name: 'GoBGP', commands: ['gobgpd'], partOf: ['purelb', 'openelb'] },
  { name: 'MetalLB', commands: ['speaker'], partOf: ['metallb'] },
  { name: 'OpenELB', commands: ['openelb-speaker', 'openelb-manager'], partOf: ['openelb'] },
  { name: 'kube-vip', commands: ['kube-vip'], partOf: ['kube-vip'] },
  { name: 'Cilium', commands: ['cilium-agent'], partOf: ['cilium'] },
  { name: 'kube-router', commands: ['kube-router'], partOf: [] },
  { name: 'ExaBGP', commands: ['exabgp'], partOf: [] },
  { name: 'Calico', commands: ['calico-node', 'calico'], partOf: [] },
];

/** Programs that accept BGP connections, and little else. */
const ROUTING_DAEMONS = ['BIRD', 'FRR', 'GoBGP', 'OpenELB'];

type SocketOwner = Pick<SocketRow, 'uid' | 'cgroupId'>;

/** Returns a name such as `FRR`, or `BIRD or MetalLB` if both fit. It reads a file for every process. `root` replaces `/` in tests. */
export function programOf(socket: SocketOwner, root = ''): string {
  return namesOf(socket, root, { needsCgroup: false }).join(OR) || UNKNOWN_PROGRAM;
}

/**
 * Whether a listener on another port than 179 speaks BGP. A router also connects to sshd, API servers and the metrics of a CNI, and lbd must
 * not wait for those connections. So the port has to be named after BGP's, like 1179 and 17900, or be the old load balancer's beyond doubt.
 */
export function isBgpListener(socket: SocketOwner, port: number, compat: Compat, root = ''): boolean {
  if (String(port).includes('179')) return programOf(socket, root) !== UNKNOWN_PROGRAM;
  return (
    compat.length > 0 &&
    namesOf(socket, root, { needsCgroup: true }).some(
      (name) => ROUTING_DAEMONS.includes(name) && mayBePredecessor(name, compat),
    )
  );
}

function namesOf(
  { uid, cgroupId }: SocketOwner,
  root: string,
  { needsCgroup }: { readonly needsCgroup: boolean },
): readonly string[] {
  // Each network namespace has its own inodes under /proc/net. Unlike /proc/PID/ns/net, they are visible to every user.
  const namespace = inodeOf(`${root}/proc/self/net/dev`);
  const names = new Set<string>();
  for (const path of processPaths(root)) {
    const command = readOrEmpty(`${path}/comm`).trimEnd();
    const program = PROGRAMS.find(({ commands }) => commands.includes(command));
    if (program === undefined || inodeOf(`${path}/net/dev`) !== namespace) continue;
    if (/^Uid:\s+\d+\s+(\d+)/m.exec(readOrEmpty(`${path}/status`))?.[1] !== String(uid)) continue;
    const ofProcess = cgroupIdOf(path, root);
    if (cgroupId === undefined || ofProcess === undefined ? !needsCgroup : ofProcess === cgroupId)
      names.add(program.name);
  }
  // Calico speaks BGP only through the BIRD in its container.
  if (names.delete('Calico') && names.delete('BIRD')) names.add("Calico's BIRD");
  return [...names].sort();
}

/** Whether a result of `programOf()` may be the load balancer that lbd replaces. */
export function mayBePredecessor(program: string, compat: Compat): boolean {
  if (program === UNKNOWN_PROGRAM) return compat.length > 0;
  const names = program.split(OR);
  return PROGRAMS.some(
    ({ name, partOf }) => names.includes(name) && partOf.some((each) => compat.includes(each)),
  );
}

function processPaths(root: string): readonly string[] {
  try {
    return readdirSync(`${root}/proc`).flatMap((name) => (/^\d+$/.test(name) ? `${root}/proc/${name}` : []));
  } catch {
    return [];
  }
}

/** A cgroup's ID is the inode of its directory. Undefined with cgroup v1, where a socket's ID is unreliable. */
function cgroupIdOf(processPath: string, root: string): number | undefined {
  const cgroup = /^0::(.*)\n$/.exec(readOrEmpty(`${processPath}/cgroup`))?.[1];
  return cgroup === undefined ? undefined : inodeOf(`${root}/sys/fs/cgroup${cgroup}`);
}

function inodeOf(path: string): number | undefined {
  try {
    return statSync(path).ino;
  } catch {
    return undefined;
  }
}
