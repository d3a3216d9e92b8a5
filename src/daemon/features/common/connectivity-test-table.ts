import {
  NFT_CMP_EQ,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
} from '../../../iface/netfilter/netfilter-constants.ts';
import type { NetfilterRequest } from '../../../iface/netfilter/netfilter-message.ts';
import { compare, immediate, payload, sourceNat } from '../../../iface/netfilter/nft-expressions.ts';
import { NftTable } from '../../../iface/netfilter/nft-table.ts';
import { destination, FAMILIES, ofProtocol } from '../../../iface/netfilter/passing-rules.ts';
import { familyOf, type Ip, ipToBytes } from '../../../lib/ip.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';

/** One connection of this host that has the address of another one as its source. */
export type Trial = {
  /** The address of the other host. */
  readonly as: Ip;
  /** The port of this host, also behind that address. */
  readonly port: number;
  /** The third machine. */
  readonly to: Ip;
  readonly toPort: number;
};

/** NF_INET_POST_ROUTING; shortly before NF_IP_PRI_NAT_SRC, where network plugins hide the addresses of pods. */
const POSTROUTING = { number: 4, priority: 95, type: 'nat' } as const;

/**
 * The table that gives that connection its source, such as `lbd-trial-61000`. Each port has its own, because trials of `spread` and
 * `egress` run at the same time, and the kernel refuses changes to the table of another socket.
 */
export function trialTable({ as, port, to, toPort }: Trial): readonly NetfilterRequest[] {
  const family = familyOf(as);
  const { family: number } = FAMILIES[family];
  const table = new NftTable(number, `lbd-trial-${port}`);
  const ports = Uint8Array.of(port >> 8, port & 0xff, toPort >> 8, toPort & 0xff);
  return [
    ...table.replace(),
    table.chain('postrouting', POSTROUTING),
    table.rule('postrouting', undefined, [
      payload(destination(family), NFT_REG_1),
      compare(NFT_REG_1, NFT_CMP_EQ, ipToBytes(to)),
      ...ofProtocol(IPPROTO_TCP),
      payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 4 }, NFT_REG_1),
      compare(NFT_REG_1, NFT_CMP_EQ, ports),
      immediate(NFT_REG_1, ipToBytes(as)),
      sourceNat(NFT_REG_1, number),
    ]),
  ];
}
