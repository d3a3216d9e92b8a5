import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod/mini';
import type { Ip } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import { address, validItems } from '../../../../lib/state-schemas.ts';
import { recordText, StateRecord } from '../../../../sys/files/state-record.ts';

/** By address: the nodes with a usable endpoint; undefined: any node may serve it, because of another Service with the address. */
export type NodesOfAddresses = ReadonlyMap<Ip, ReadonlySet<string> | undefined>;

export type KnownSpreadHosts = {
  readonly endpoints: NodesOfAddresses;
  /** The Nodes whose hosts leave their shares to others, and why. */
  readonly yielding: ReadonlyMap<string, string>;
};

/**
 * Limit of names in each list of the file. Overflow: a restart without the API server forgets the endpoints of the other addresses, or the
 * other Nodes.
 */
const NAMES_MAX = 100_000;
/** Enough for as many names of the greatest length. */
const FILE_BYTES_MAX = 32 << 20;

const ENTRY = z.object({ ip: address, nodes: z.optional(z.array(z.string())) });
const YIELDING = z.object({ node: z.string(), reason: z.string() });

/**
 * Keeps `endpoints.json` in the state directory: the endpoints of the addresses that hosts serve together and that only nodes with an endpoint
 * may serve, and the Nodes that do not work or are excluded. After a restart without the API server, lbd shares connections out as the other
 * hosts do.
 */
export class EndpointRecord {
  readonly #record: StateRecord<KnownSpreadHosts>;
  #known: KnownSpreadHosts | undefined;

  constructor(directory: string, logger: Logger) {
    this.#record = new StateRecord({
      directory,
      name: 'endpoints',
      bytesMax: FILE_BYTES_MAX,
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

  /** What lbd knew last, in this run or an earlier one; undefined when it never knew. */
  get known(): KnownSpreadHosts | undefined {
    return this.#known;
  }

  /** lbd writes the file within about a second if something is new. */
  learn(now: KnownSpreadHosts): void {
    const before = this.#known;
    this.#known = now;
    if (before === undefined || !isDeepStrictEqual(before, now)) this.#record.changed();
  }

  /** Writes pending changes and ends. Never rejects. */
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
