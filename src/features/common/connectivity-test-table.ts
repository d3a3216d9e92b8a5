import { familyOf, type Ip } from '../../lib/ip.ts';
import { IP_FIELDS, tcp } from '../../nft/fields.ts';
import { type Batch, TableRequests } from '../../nft/requests.ts';
import { snat } from '../../nft/statements.ts';
import { RAW, rule, SRCNAT } from '../../nft/table.ts';

/** The TCP connection of a connectivity test. This host opens it, and SNAT rewrites its source IP to another host's VIP. */
export type TestConnection = {
  readonly vip: Ip;
  /** The source port, which SNAT preserves. */
  readonly port: number;
  readonly target: Ip;
  readonly targetPort: number;
};

/**
 * Builds the SNAT table for a test connection, such as `lbd-trial-61000`. Each port has its own table, because `spread` and `egress`
 * test concurrently and the kernel rejects changes to a table that another socket owns.
 */
export function testSnatTable({ vip, port, target, targetPort }: TestConnection): Batch {
  const family = familyOf(vip);
  const ip = IP_FIELDS[family];
  return new TableRequests(family, `lbd-trial-${port}`).replace({
    chains: {
      postrouting: [
        // CNIs masquerade pod IPs at the standard priority.
        { hook: 'postrouting', priority: SRCNAT - 5, type: 'nat' },
        rule(ip.daddr.is(target), tcp.ports.is({ from: port, to: targetPort }), snat(family, vip)),
      ],
      prerouting: [
        // The port may lie in another host's egress block. With a TTL of 1, `lbd-egress` does not forward a reply there.
        { hook: 'prerouting', priority: RAW - 1 },
        rule(
          ip.daddr.is(vip),
          ip.saddr.is(target),
          tcp.ports.is({ from: targetPort, to: port }),
          ip.setTtl(1),
        ),
      ],
    },
  });
}
