import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod/mini';
import type { Ip } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import { ipSchema, validItems } from '../../../../lib/state-schemas.ts';
import { recordText, StateRecord } from '../../../../sys/files/state-record.ts';

/** For each VIP, the nodes with a usable endpoint. Undefined if any node may serve it, because of another Service on the VIP. */
export type NodesOfAddresses = ReadonlyMap<Ip, ReadonlySet<string> | undefined>;

export type KnownSpreadHosts = {
  readonly endpoints: NodesOfAddresses;
  /** The unhealthy or excluded Nodes, which give up their share, each with the reason. */
  readonly yielding: ReadonlyMap<string, string>;
};

/** Maximum number of names in each list of the file. A restart without the API server does not know the entries beyond it. */
const NAMES_MAX = 100_000;
/** Enough for that many names of maximum length. */
const FILE_BYTES_MAX = 32 << 20;

const ENTRY = z.object({ ip: ipSchema, nodes: z.optional(z.array(z.string())) });
const YIELDING = z.object({ node: z.string(), reason: z.string() });

/**
 * Maintains `endpoints.json` in the state directory: the endpoint nodes of active-active VIPs with `externalTrafficPolicy: Local`,
 * and the unhealthy or excluded Nodes. After a restart without the API server, lbd can then distribute connections as the other hosts
 * do.
 */
export class EndpointRecord {
  readonly #record: StateRecord<KnownSpreadHosts>;
  #known: KnownSpreadHosts | undefined;

  constructor(directory: string, logger: Logger) {
    this.#record = new StateRecord({
      directory,
      name: 'endpoints',
      maxBytes: FILE_BYTES_MAX,
      read: ({ addresses, yielding }) => ({
        endpoints: new Map(
          validItems(ENTRY, NAMES_MAX, addresses).map(({ ip, nodes }) => [ip, nodes && new Set(nodes)]),
        ),
        yielding: new Map(
          validItems(YIELDING, NAMES_MAX, yielding).map(({ node, reason }) => [node, reason]),
        ),
      }),
      text: () => recordText(documentOf(this.#known)),
      logger,
    });
    this.#known = this.#record.load();
  }

  /** The last known state, from this run or an earlier one. Undefined if there is none. */
  get known(): KnownSpreadHosts | undefined {
    return this.#known;
  }

  /** Updates the state. If it changed, the file is written within about a second. */
  learn(now: KnownSpreadHosts): void {
    const before = this.#known;
    this.#known = now;
    if (before === undefined || !isDeepStrictEqual(before, now)) this.#record.changed();
  }

  /** Flushes pending changes and stops. Never rejects. */
  close(): Promise<void> {
    return this.#record.close();
  }
}

function documentOf(
  { endpoints, yielding }: KnownSpreadHosts = { endpoints: new Map(), yielding: new Map() },
) {
  let count = 0;
  const addresses = [...endpoints].flatMap(([ip, nodes]) => {
    count += (nodes?.size ?? 0) + 1;
    return count > NAMES_MAX ? [] : [{ ip, nodes: nodes && [...nodes].sort() }];
  });
  const nodes = [...yielding].slice(0, NAMES_MAX).map(([node, reason]) => ({ node, reason }));
  return { addresses, yielding: nodes };
}
