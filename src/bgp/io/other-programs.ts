/** Finds other programs on this host, such as BIRD or FRR, whose BGP session or BFD port conflicts with lbd's. */

import { BOTH_FAMILIES, familyOf, type Ip } from '../../lib/ip.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import { isOwnSocket, isStillEstablished, socketsOf } from '../../sys/sockets/socket-queries.ts';
import type { SocketRow } from '../../sys/sockets/socket-table.ts';
import type { SessionEnd } from '../fsm.ts';

const BGP_PORT = 179;
export const CONFLICT_ADVICE =
  'remove the peer from that program, or set a different source if both must run';

type SessionAddresses = {
  readonly source: Ip;
  readonly router: Ip;
  /** The index of the NIC, for link-local addresses; 0 otherwise. */
  readonly scopeId: number;
};

export type SessionEndpoints = SessionAddresses & {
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
    const sockets = BOTH_FAMILIES.flatMap((family) => {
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
function conflictAdviceOf(endpoints: SessionEndpoints, sockets: readonly SocketRow[]): string | undefined {
  const socketRow = sockets.find((each) => each.inode !== endpoints.ownInode && isSession(each, endpoints));
  return (
    socketRow &&
    `${userOf(socketRow)} already has a session from ${endpoints.source} to this peer: ${CONFLICT_ADVICE}`
  );
}

/** Finds another program's session with a router that listens on `port`. lbd's own sockets, also inherited ones, do not count. */
export function findOtherSession(
  addresses: SessionAddresses,
  port: number,
): { isOpen(): boolean } | undefined {
  const { router } = addresses;
  const socketRow = socketsOf({ protocol: 'tcp', remote: [router], family: familyOf(router) }).find(
    (each) => isSession(each, addresses, port) && !isOwnSocket(each),
  );
  return socketRow && { isOpen: () => isStillEstablished(socketRow) };
}

/** Whether the socket is a BGP connection between these addresses, whichever side opened it. */
function isSession(
  { local, remote, ifIndex }: SocketRow,
  { source, router, scopeId }: SessionAddresses,
  routerPort = BGP_PORT,
): boolean {
  return (
    (scopeId === 0 || ifIndex === scopeId) &&
    remote.ip === router &&
    local.ip === source &&
    (local.port === BGP_PORT || remote.port === routerPort)
  );
}

/** Describes which user holds a UDP port that lbd cannot bind. */
export function udpPortHolder(port: number): string {
  const [socketRow] = BOTH_FAMILIES.flatMap((family) => socketsOf({ protocol: 'udp', family, port }));
  return `${socketRow === undefined ? 'another program' : userOf(socketRow)} is using UDP port ${port}`;
}

function userOf({ uid }: SocketRow): string {
  const line = readOrEmpty('/etc/passwd')
    .split('\n')
    .find((each) => each.split(':')[2] === String(uid));
  return `user ${line?.split(':')[0] ?? uid}`;
}
