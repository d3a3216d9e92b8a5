/** Finds other programs on this host, such as BIRD or FRR, whose BGP session or BFD port conflicts with lbd's. */

import { familyOf, type Ip } from '../../lib/ip.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import { socketsOf } from '../../sys/sockets/socket-queries.ts';
import type { SocketRow } from '../../sys/sockets/socket-table.ts';
import type { SessionEnd } from '../fsm.ts';

const BGP_PORT = 179;

export type SessionEndpoints = {
  readonly source: Ip;
  readonly router: Ip;
  /** The index of the NIC, for link-local addresses; 0 otherwise. */
  readonly scopeId: number;
  /** The inode of lbd's own socket, which is not a conflict. */
  readonly ownInode: number | undefined;
};

/** Finds other programs on this host that have a BGP session with one of lbd's peers. The socket scan is slow, so results are cached. */
export class OtherSpeakers {
  readonly #adviceCache = new WeakMap<SessionEnd, string | undefined>();

  /** For each failed connection attempt, returns advice if another program on this host has a BGP session between the same IPs. */
  conflictsFor(failures: ReadonlyMap<SessionEnd, SessionEndpoints>): ReadonlyMap<SessionEnd, string> {
    const isNew = ([failure]: readonly [SessionEnd, SessionEndpoints]) => !this.#adviceCache.has(failure);
    const unchecked = [...failures].filter(isNew);
    const sockets = (['v4', 'v6'] as const).flatMap((family) => {
      const remote = unchecked.map(([, { router }]) => router).filter((ip) => familyOf(ip) === family);
      return remote.length === 0 ? [] : socketsOf({ protocol: 'tcp', remote, family });
    });
    for (const [failure, endpoints] of unchecked)
      this.#adviceCache.set(failure, conflictAdviceOf(endpoints, sockets));
    const texts = failures.keys().map((failure) => [failure, this.#adviceCache.get(failure)] as const);
    return new Map(texts.flatMap(([failure, text]) => (text === undefined ? [] : [[failure, text]])));
  }
}

/** Returns advice if another program has a BGP session between the same two IPs. A router accepts only one per pair. */
function conflictAdviceOf(
  { source, router, scopeId, ownInode }: SessionEndpoints,
  sockets: readonly SocketRow[],
): string | undefined {
  const socketRow = sockets.find(
    ({ local, remote, ifIndex, inode }) =>
      inode !== ownInode &&
      (scopeId === 0 || ifIndex === scopeId) &&
      remote.ip === router &&
      local.ip === source &&
      (local.port === BGP_PORT || remote.port === BGP_PORT),
  );
  return (
    socketRow &&
    `${userOf(socketRow)} already has a session from ${source} to this peer: set a different source`
  );
}

/** Describes which user holds a UDP port that lbd cannot bind. */
export function udpPortHolder(port: number): string {
  const [socketRow] = (['v4', 'v6'] as const).flatMap((family) =>
    socketsOf({ protocol: 'udp', family, port }),
  );
  return `${socketRow === undefined ? 'another program' : userOf(socketRow)} is using UDP port ${port}`;
}

function userOf({ uid }: SocketRow): string {
  const line = readOrEmpty('/etc/passwd')
    .split('\n')
    .find((each) => each.split(':')[2] === String(uid));
  return `user ${line?.split(':')[0] ?? uid}`;
}
