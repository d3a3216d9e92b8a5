/**
 * The messages between the daemon and the privileged helper. The daemon first sends one byte with the shelf's descriptor
 * (`sys/sockets/descriptor-shelf.ts`). Then each request and each report is one line of JSON. Both run the same executable.
 */

import * as z from 'zod/mini';
import { type Family, type Ip, parseIp } from '../../lib/ip.ts';
import { type GateSighting, type RingCounts, SIGHTING_KINDS } from '../common/gate.ts';
import type { AgentSettings } from './agent-settings.ts';
import { MAX_NICS, MAX_PORTS } from './gate-maps.ts';

export const HELPER_SOCKET = '/run/lbd-ebpf.sock';
export const MAX_LINE_BYTES = 32 << 20;

export function requestSchema() {
  const ip = z.custom<Ip>((text) => typeof text === 'string' && parseIp(text) === text);
  const integer = (min: number, max: number) => z.int().check(z.gte(min), z.lte(max));
  const list = <Item extends z.ZodMiniType>(item: Item, max = MAX_PORTS) =>
    z.readonly(z.array(item).check(z.maxLength(max)));
  const [port, ifIndex] = [integer(1, 65_535), integer(1, 0x7fff_ffff)];
  const service = z.object({
    vip: ip,
    ports: list(port),
    /** The clients whose connections may be redirected. Absent if all may. */
    sources: z.optional(list(z.object({ network: ip, length: integer(0, 128) }))),
    isHeld: z.boolean(),
    arrivedAtS: z.optional(integer(0, 0x7fff_ffff)),
    owner: z.optional(z.enum(['self', 'other'])),
    isClosed: z.optional(z.boolean()),
  });
  const ring = z.object({
    /** Each family has up to `MAX_RING_PORTS` of routed-connections/service-ports.ts. */
    ports: list(z.object({ ip, port }), MAX_PORTS / 2),
    nics: list(z.object({ ifIndex, isDelayed: z.boolean() }), MAX_NICS),
    isJoining: z.optional(z.boolean()),
  });
  return z.partial(
    z.object({
      nics: list(ifIndex, MAX_NICS),
      /** The ports whose connections the gate tracks. Unless the list is complete, earlier ones stay. */
      tracked: z.object({ services: list(service), isComplete: z.boolean() }),
      /** The keys of `last-host` in the table `lbd`. */
      movedVips: list(z.object({ ip, ifIndex })),
      /** For which packets each family's table `lbd-ring` has rules. */
      v4Ring: ring,
      v6Ring: ring,
      /** The ports for which the table `lbd-dead-nodes` has rules. */
      redirects: list(z.object({ vip: ip, port })),
      /** Asks for `counts`, with the VIPs whose connections count as served. */
      count: list(ip),
      /** Asks for `sightings` alone. That happens every second, so the helper then does nothing else. */
      observe: z.object({ kind: z.enum(SIGHTING_KINDS), only: z.optional(z.object({ ip, port })) }),
    }),
  );
}

/** The desired state. An absent part stays as it is. */
export type HelperRequest = z.output<ReturnType<typeof requestSchema>>;
export type TrackedPorts = NonNullable<HelperRequest['tracked']>;

export type ConnectionCounts = {
  /** The connections that this host serves and that have sent a packet recently. */
  readonly served: number;
  /**
   * The forwarded and redirected connections, which Cilium would reset without the gate. A port whose VIP has just arrived counts as
   * one, and so does a ring that has just delivered a packet.
   */
  readonly dependent: number;
};

export type HelperReport = {
  /** The agent's last answer, which stays in force while the agent restarts. */
  readonly agent?: AgentSettings | undefined;
  /** The result of the last query, if one has ended. `answeredAtS` is in seconds since the boot, and 0 if this helper has had no answer. */
  readonly lastQuery?: { readonly isAnswered: boolean; readonly answeredAtS: number } | undefined;
  /** Why there is no answer from the agent, or why the gate is missing from a NIC. */
  readonly error?: string | undefined;
  readonly nics: readonly number[];
  /** A connection that may still be open did not fit into the map. */
  readonly hasOverflowed?: boolean | undefined;
  /** The VIPs with a port that has run out of credit, because redirected SYNs got no answer. */
  readonly unansweredVips?: readonly Ip[] | undefined;
  readonly ringCounts?: Readonly<Record<Family, RingCounts>> | undefined;
  readonly sightings?: readonly GateSighting[] | undefined;
  readonly counts?: ConnectionCounts | undefined;
};
