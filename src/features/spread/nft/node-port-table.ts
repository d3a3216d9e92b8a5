/** The `lbd-node-ports` tables let a host without kube-proxy connect to an active-active VIP. They DNAT it to a node's NodePort. */

import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import { IP_FIELDS, meta, th } from '../../../nft/fields.ts';
import { concat } from '../../../nft/operand.ts';
import { NftMap } from '../../../nft/sets.ts';
import { dnat, snat } from '../../../nft/statements.ts';
import { DSTNAT, rule, SRCNAT, type Table } from '../../../nft/table.ts';

export type NodePort = {
  readonly ip: Ip;
  readonly protocol: number;
  readonly port: number;
  /** This host's own IP, used for SNAT. Otherwise the VIP's owner would send from the VIP, and lose the replies when the VIP moves. */
  readonly localIp: Ip;
  readonly node: Ip;
  readonly nodePort: number;
};

export const NODE_PORT_TABLE = new TableDefinition('lbd-node-ports', BOTH_FAMILIES, nodePortTable);

function nodePortTable(
  family: Family,
  allPorts: readonly NodePort[],
  isInstalled: boolean,
): Table | undefined {
  const ports = allPorts.filter((each) => familyOf(each.ip) === family);
  // An empty table stays, because the kernel translates established connections only while some NAT chain exists.
  if (ports.length === 0 && !isInstalled) return undefined;
  const ip = IP_FIELDS[family];
  const nodePorts = new NftMap(
    'node-ports',
    concat(ip.daddr, meta.l4proto, th.dport),
    concat(ip.daddr, th.dport),
  );
  const ownAddress = new NftMap('own-address', ip.originalDaddr, ip.saddr);
  const localIpByVip = new Map(ports.map((each) => [each.ip, each.localIp]));
  return {
    sets: [
      nodePorts.with(ports, (each) => ({
        key: [each.ip, each.protocol, each.port],
        value: [each.node, each.nodePort],
      })),
      ownAddress.with([...localIpByVip], ([key, value]) => ({ key, value })),
    ],
    chains: {
      output: [{ hook: 'output', priority: DSTNAT, type: 'nat' }, rule(dnat(family, nodePorts.get()))],
      postrouting: [
        // CNIs masquerade pod IPs at the standard priority.
        { hook: 'postrouting', priority: SRCNAT - 5, type: 'nat' },
        rule('answers have to come back also when the address moves', snat(family, ownAddress.get())),
      ],
    },
  };
}
