import { NetlinkAttributes } from '../iface/netlink/netlink-attributes.ts';
import { ByteReader } from '../lib/bytes.ts';
import {
  NFTA_COUNTER_BYTES,
  NFTA_COUNTER_PACKETS,
  NFTA_EXPR_DATA,
  NFTA_EXPR_NAME,
  NFTA_RULE_CHAIN,
  NFTA_RULE_EXPRESSIONS,
} from './constants.ts';
import { attributeAt, countAt, type NetfilterMessage, textAt } from './message.ts';

export type RuleCounter = {
  readonly chain: string;
  readonly packets: number;
  readonly bytes: number;
  /** True if other expressions precede the counter, so it may not count every packet in the chain. */
  readonly isConditional: boolean;
};

/** Decodes a rule's counter from the response to `NftTable.dumpRules()`; undefined if the rule has none. */
export function counterOfRule(message: NetfilterMessage): RuleCounter | undefined {
  if (message.kind !== 'object') return undefined;
  const list = attributeAt(message.attributes, NFTA_RULE_EXPRESSIONS);
  const expressions = new NetlinkAttributes(new ByteReader(list ?? new Uint8Array(0)));
  for (let isConditional = false; expressions.next(); isConditional = true) {
    const expression = expressions.value();
    if (textAt(expression, NFTA_EXPR_NAME) !== 'counter') continue;
    return {
      chain: textAt(message.attributes, NFTA_RULE_CHAIN),
      packets: countAt(expression, NFTA_EXPR_DATA, NFTA_COUNTER_PACKETS),
      bytes: countAt(expression, NFTA_EXPR_DATA, NFTA_COUNTER_BYTES),
      isConditional,
    };
  }
  return undefined;
}
