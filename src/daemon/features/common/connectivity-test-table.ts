import { familyOf, type Ip, ipToBytes } from '../../../lib/ip.ts';
import { NFT_CMP_EQ, NFT_PAYLOAD_TRANSPORT_HEADER, NFT_REG_1 } from '../../../nft/constants.ts';
import type { NetfilterRequest } from '../../../nft/message.ts';
import { compare, immediate, payload, sourceNat } from '../../../nft/nft-expressions.ts';
import { NftTable } from '../../../nft/nft-table.ts';
import { destination, FAMILIES, ofProtocol, setTtl, source } from '../../../nft/passing-rules.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';

/** The TCP connection of a connectivity test. This host opens it, and SNAT rewrites its source IP to another host's VIP. */
export type TestConnection = {
  readonly vip: Ip;
  /** The source port, which SNAT preserves. */
  readonly port: number;
  readonly target: Ip;
  readonly targetPort: number;
};

/** NF_INET_POST_ROUTING, just before NF_IP_PRI_NAT_SRC, where CNIs masquerade pod IPs. */
const POSTROUTING = { number: 4, priority: 95, type: 'nat' } as const;
/** NF_INET_PRE_ROUTING, before `lbd-egress` forwards replies at NF_IP_PRI_RAW. */
const PREROUTING = { number: 0, priority: -301 };

/**
 * Builds the SNAT table for a test connection, such as `lbd-trial-61000`. Each port has its own table, because `spread` and `egress`
 * test concurrently and the kernel rejects changes to a table that another socket owns.
 */
export function testSnatTable(test: TestConnection): readonly NetfilterRequest[] {
  const { vip, port, target, targetPort } = test;
  const family = familyOf(vip);
  const { family: nfFamily } = FAMILIES[family];
  const table = new NftTable(nfFamily, `lbd-trial-${port}`);
  const matchTest = (targetField: typeof source, from: number, to: number) => [
    payload(targetField(family), NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, ipToBytes(target)),
    ...ofProtocol(IPPROTO_TCP),
    payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 4 }, NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(from >> 8, from & 0xff, to >> 8, to & 0xff)),
  ];
  return [
    ...table.replace(),
    table.chain('postrouting', POSTROUTING),
    table.rule('postrouting', undefined, [
      ...matchTest(destination, port, targetPort),
      immediate(NFT_REG_1, ipToBytes(vip)),
      sourceNat(NFT_REG_1, nfFamily),
    ]),
    table.chain('prerouting', PREROUTING),
    // The port may lie in another host's egress block. With a TTL of 1, a reply is not forwarded there.
    table.rule('prerouting', undefined, [
      payload(destination(family), NFT_REG_1),
      compare(NFT_REG_1, NFT_CMP_EQ, ipToBytes(vip)),
      ...matchTest(source, targetPort, port),
      ...setTtl(family, 1),
    ]),
  ];
}
