import { BOTH_FAMILIES } from '../../lib/ip.ts';
import type { ListeningSocket } from '../../lib/listening-ports.ts';
import type { socketsOf } from './socket-queries.ts';

/** include/net/flow.h: the same in every network namespace. */
const LOOPBACK_IFINDEX = 1;

/** Lists the host's listening TCP and UDP sockets of both IP families, through `socketsOf()`. */
export function listeningSockets(sockets: typeof socketsOf): readonly ListeningSocket[] {
  return (['TCP', 'UDP'] as const).flatMap((protocol) =>
    BOTH_FAMILIES.flatMap((family) =>
      sockets({ protocol: protocol === 'TCP' ? 'tcp' : 'udp', family, port: 'any' }),
    )
      // A connected UDP socket is a client, not a listener.
      .filter(({ remote }) => remote.port === 0)
      .map(({ local, isV6Only = false, ifIndex }) => ({
        protocol,
        ...local,
        isV6Only,
        isBoundToLoopback: ifIndex === LOOPBACK_IFINDEX,
      })),
  );
}
