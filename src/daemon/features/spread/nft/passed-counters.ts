import {
  NFTA_COUNTER_BYTES,
  NFTA_COUNTER_PACKETS,
  NFTA_EXPR_DATA,
  NFTA_EXPR_NAME,
  NFTA_RULE_CHAIN,
  NFTA_RULE_EXPRESSIONS,
} from '../../../../iface/netfilter/netfilter-constants.ts';
import {
  attributeAt,
  countAt,
  type NetfilterMessage,
  textAt,
} from '../../../../iface/netfilter/netfilter-message.ts';
import { NetlinkAttributes } from '../../../../iface/netlink/netlink-attributes.ts';
import { ByteReader } from '../../../../lib/bytes.ts';

/** What the owner of shared addresses gave to one host: new TCP connections, and the bytes of all packets. */
export type Passed = { readonly connections: number; readonly bytes: number };

const NOTHING: Passed = { connections: 0, bytes: 0 };

/** The counter of a rule, and its chain; undefined for a rule without one. A condition before it lets only first packets through. */
export function passedIn(
  message: NetfilterMessage,
): { readonly chain: string; readonly passed: Partial<Passed> } | undefined {
  if (message.kind !== 'object') return undefined;
  const list = attributeAt(message.attributes, NFTA_RULE_EXPRESSIONS);
  const expressions = new NetlinkAttributes(new ByteReader(list ?? new Uint8Array(0)));
  for (let isConditional = false; expressions.next(); isConditional = true) {
    const expression = expressions.value();
    if (textAt(expression, NFTA_EXPR_NAME) !== 'counter') continue;
    const countOf = (type: number) => countAt(expression, NFTA_EXPR_DATA, type);
    return {
      chain: textAt(message.attributes, NFTA_RULE_CHAIN),
      passed: isConditional
        ? { connections: countOf(NFTA_COUNTER_PACKETS) }
        : { bytes: countOf(NFTA_COUNTER_BYTES) },
    };
  }
  return undefined;
}

/** Adds up counters that begin at 0 whenever the kernel gets a new table. Pure. */
export class PassedSum {
  /** Both are by chain, and bounded by the hosts that get connections. */
  #seen = new Map<string, Passed>();
  #grown = new Map<string, Passed>();

  /** A counter of the present table. Returns by how much it has grown. */
  saw(chain: string, now: Partial<Passed>): Passed {
    const seen = this.#seen.get(chain) ?? NOTHING;
    const grown = this.#grown.get(chain) ?? NOTHING;
    const { connections, bytes } = { ...seen, ...now };
    this.#seen.set(chain, { connections, bytes });
    const added = { connections: connections - seen.connections, bytes: bytes - seen.bytes };
    this.#grown.set(chain, {
      connections: grown.connections + added.connections,
      bytes: grown.bytes + added.bytes,
    });
    return added;
  }

  /** The kernel has a new table. */
  restart(): void {
    this.#seen = new Map();
  }

  /** What was added since the last call. */
  take(): ReadonlyMap<string, Passed> {
    const grown = this.#grown;
    this.#grown = new Map();
    return grown;
  }
}
