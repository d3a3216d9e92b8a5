import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod/mini';
import type { NodesByService } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { ipSchema, validItems } from '../../lib/state-schemas.ts';
import { recordText, StateRecord } from '../../sys/files/state-record.ts';

/** For each VIP, the nodes with a usable endpoint. Undefined if another Service on the same VIP lets any node serve it. */
export type NodesByVip = ReadonlyMap<Ip, ReadonlySet<string> | undefined>;

export type KnownEndpoints = {
  readonly endpoints: NodesByVip;
  /** The active-active VIPs whose Services need different nodes. Absent if there are none. */
  readonly sharers?: ReadonlyMap<Ip, NodesByService>;
  /** The VIPs whose Services have no pods at all. Absent if there are none. */
  readonly scaledToZero?: ReadonlySet<Ip>;
  /** The unhealthy or excluded Nodes, which should get no active-active traffic, each with the reason. */
  readonly yielding: ReadonlyMap<string, string>;
  /** The ID of the boot in which this was known. May be absent. */
  readonly boot?: string;
};

/** Maximum number of names in each list of `endpoints.json`. Further entries are not saved, and so are unknown after a restart. */
const MAX_NAMES = 100_000;
/** Size limit of `endpoints.json`: enough for `MAX_NAMES` node names of maximum length. */
const MAX_FILE_BYTES = 32 << 20;

const ENDPOINTS_ENTRY = z.object({ ip: ipSchema, nodes: z.optional(z.array(z.string())) });
const SHARERS_ENTRY = z.object({
  ip: ipSchema,
  services: z.array(z.object({ key: z.string(), nodes: z.optional(z.array(z.string())) })),
});
const UNHEALTHY_ENTRY = z.object({ node: z.string(), reason: z.string() });

/**
 * Saves `endpoints.json`, for a restart without the API server. The file lists the unhealthy or excluded Nodes, and the endpoint nodes
 * of the VIPs with `externalTrafficPolicy: Local`.
 */
export class EndpointRecord {
  readonly #record: StateRecord<KnownEndpoints>;
  #lastKnown: KnownEndpoints | undefined;

  constructor(directory: string, logger: Logger) {
    this.#record = new StateRecord({
      directory,
      name: 'endpoints',
      maxBytes: MAX_FILE_BYTES,
      read: ({ addresses, sharers, scaledToZero, yielding, boot }) => ({
        ...(Array.isArray(sharers) && { sharers: readSharers(sharers) }),
        ...(Array.isArray(scaledToZero) && {
          scaledToZero: new Set(validItems(ipSchema, MAX_NAMES, scaledToZero)),
        }),
        ...(typeof boot === 'string' && { boot }),
        endpoints: new Map(
          validItems(ENDPOINTS_ENTRY, MAX_NAMES, addresses).map(({ ip, nodes }) => [
            ip,
            nodes && new Set(nodes),
          ]),
        ),
        yielding: new Map(
          validItems(UNHEALTHY_ENTRY, MAX_NAMES, yielding).map(({ node, reason }) => [node, reason]),
        ),
      }),
      text: () => recordText(documentOf(this.#lastKnown)),
      logger,
    });
    this.#lastKnown = this.#record.load();
  }

  /** The last known endpoint nodes and unhealthy Nodes, from this lbd process or an earlier one. Undefined if never known. */
  get lastKnown(): KnownEndpoints | undefined {
    return this.#lastKnown;
  }

  /** Sets the endpoint nodes and unhealthy Nodes. If they changed, the file is written within about a second. */
  update(current: KnownEndpoints): void {
    const previous = this.#lastKnown;
    this.#lastKnown = current;
    if (previous === undefined || !isDeepStrictEqual(previous, current)) this.#record.changed();
  }

  /** Flushes pending changes and stops. Never rejects. */
  close(): Promise<void> {
    return this.#record.close();
  }
}

function readSharers(entries: unknown): ReadonlyMap<Ip, NodesByService> {
  return new Map(
    validItems(SHARERS_ENTRY, MAX_NAMES, entries).map(({ ip, services }) => [
      ip,
      new Map(services.map(({ key, nodes }) => [key, nodes && new Set(nodes)])),
    ]),
  );
}

function documentOf(known: KnownEndpoints = { endpoints: new Map(), yielding: new Map() }) {
  const { endpoints, sharers, yielding, boot } = known;
  let count = 0;
  const addresses = [...endpoints].flatMap(([ip, nodes]) => {
    count += (nodes?.size ?? 0) + 1;
    return count > MAX_NAMES ? [] : [{ ip, nodes: nodes && [...nodes].sort() }];
  });
  const shared = [...(sharers ?? [])].flatMap(([ip, byService]) => {
    const services = Array.from(byService, ([key, nodes]) => ({ key, nodes: nodes && [...nodes].sort() }));
    for (const { nodes } of services) count += (nodes?.length ?? 0) + 1;
    return count > MAX_NAMES ? [] : [{ ip, services }];
  });
  const nodes = [...yielding].slice(0, MAX_NAMES).map(([node, reason]) => ({ node, reason }));
  const scaledToZero = known.scaledToZero?.values().take(MAX_NAMES).toArray();
  return { addresses, sharers: sharers && shared, scaledToZero, yielding: nodes, boot };
}
