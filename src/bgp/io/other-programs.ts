/** Finds other programs on this host, such as BIRD or FRR, whose BGP session or BFD port conflicts with lbd's. */

import type { Compat } from '../../lib/compat.ts';
import { BOTH_FAMILIES, familyOf, type Ip } from '../../lib/ip.ts';
import { isOwnSocket, isStillEstablished, socketsOf } from '../../sys/sockets/socket-queries.ts';
import type { SocketRow } from '../../sys/sockets/socket-table.ts';
import { isBgpListener, programOf, UNKNOWN_PROGRAM } from './program-names.ts';

export const BGP_PORT = 179;
const MIN_OPEN_BYTES = 29;
const KEEPALIVE_BYTES = 19;
const MAX_SYSTEM_UID = 999;

export type SessionAddresses = {
  readonly source: Ip;
  readonly router: Ip;
  /** The index of the NIC, for link-local addresses; 0 otherwise. */
  readonly scopeId: number;
  /** The port on which the router listens. */
  readonly port: number;
};

export type OtherSession = {
  readonly program: string;
  /** Both sides have sent more than their OPEN. */
  readonly isConfirmed: boolean;
  /** The socket belongs to root or a system user, or has a privileged port. */
  readonly isPrivileged: boolean;
  /** Looks up one socket by its addresses, so the cost does not depend on the number of sockets. */
  isOpen(): boolean;
};

/** Finds another program's session. A connection that has sent no OPEN, such as a port probe, does not count. */
export function findOtherSession(
  addresses: SessionAddresses,
  compat: Compat,
  ownInodes: readonly number[] = [],
): OtherSession | undefined {
  for (const socket of otherConnections(addresses, compat)) {
    if (ownInodes.includes(socket.inode)) continue;
    const { bytes = 0, segments = 0 } = socket.sent ?? {};
    // A speaker sends its KEEPALIVE in reply to the router's OPEN. Routers close a connection that sends anything else.
    const hasSentKeepalive = segments > 1 && bytes >= MIN_OPEN_BYTES + KEEPALIVE_BYTES;
    const isPrivileged = socket.uid <= MAX_SYSTEM_UID || socket.local.port === BGP_PORT;
    if (hasSentKeepalive || (isPrivileged && bytes >= MIN_OPEN_BYTES))
      return {
        program: programOf(socket),
        isConfirmed: hasSentKeepalive && (socket.receivedSegments ?? 0) > 1,
        isPrivileged,
        isOpen: () => isStillEstablished(socket),
      };
  }
  return undefined;
}

/** The BGP connections between these addresses, whichever side opened them. Omits lbd's own, also inherited ones. */
export function otherConnections(
  { source, router, scopeId, port }: SessionAddresses,
  compat: Compat,
): readonly SocketRow[] {
  const family = familyOf(router);
  const sockets = socketsOf({ protocol: 'tcp', remote: [router], family, withSent: true }).filter(
    ({ ifIndex, local }) => (scopeId === 0 || ifIndex === scopeId) && local.ip === source,
  );
  if (sockets.length === 0) return [];
  const onBgpPort = sockets.filter(({ local, remote }) => local.port === BGP_PORT || remote.port === port);
  // Decide once for each port, because a proxy on the router may have thousands of connections.
  const byPort = Map.groupBy(sockets, ({ local }) => local.port);
  const onOtherPorts = socketsOf({ protocol: 'tcp', family, port: 'any' }).flatMap((listener) => {
    const { port: ownPort } = listener.local;
    const accepted = byPort.get(ownPort);
    byPort.delete(ownPort);
    return accepted !== undefined && ownPort !== BGP_PORT && isBgpListener(listener, ownPort, compat)
      ? accepted
      : [];
  });
  return [...onBgpPort, ...onOtherPorts].filter((socket) => !isOwnSocket(socket));
}

/** Describes which program holds a UDP port that lbd cannot bind. */
export function udpPortHolder(port: number): string {
  const [socket] = BOTH_FAMILIES.flatMap((family) => socketsOf({ protocol: 'udp', family, port }));
  return `${socket === undefined ? UNKNOWN_PROGRAM : programOf(socket)} is using UDP port ${port}`;
}
