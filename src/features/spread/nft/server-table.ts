/**
 * The tables `ip lbd-servers` and `ip6 lbd-servers`, which do for an active-active `[[address]]` what kube-proxy does for Services.
 *
 * DNAT sends each connection to the host's own IP, where its server listens. The owner does this too, so that connections survive a
 * change of owner. While the local server fails its check, new connections go to another host's server.
 * The host's firewall must decide before DNAT, because firewalld accepts every connection with DNAT. So the first packet passes twice:
 *
 *   prerouting ─► INPUT chains of the host ─► after-firewall ─► a copy: track ─► output (DNAT) ─► postrouting
 */

import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import { ct, fib, IP_FIELDS, LOCAL, meta, tcp, UNTRACKED } from '../../../nft/fields.ts';
import { concat } from '../../../nft/operand.ts';
import { NftMap, NftSet } from '../../../nft/sets.ts';
import { dnat, drop, dup, snat } from '../../../nft/statements.ts';
import { DSTNAT, RAW, rule, SRCNAT, type Table } from '../../../nft/table.ts';

export type ServedAddress = {
  readonly ip: Ip;
  readonly port: number;
  /** This host's own IP in the VIP's subnet. */
  readonly localIp: Ip;
  /** The DNAT target: this host's IP, or that of a host whose server is healthy. */
  readonly server: Ip;
};

export const SERVER_TABLE = new TableDefinition('lbd-servers', BOTH_FAMILIES, serverTable);

function serverTable(
  family: Family,
  allServed: readonly ServedAddress[],
  isInstalled: boolean,
): Table | undefined {
  const served = allServed.filter((each) => familyOf(each.ip) === family);
  // An empty table stays, because the kernel translates established connections only while some NAT chain exists.
  if (served.length === 0 && !isInstalled) return undefined;
  const ip = IP_FIELDS[family];
  const destination = concat(ip.daddr, tcp.dport);
  const beforeDnat = concat(ip.originalDaddr, tcp.originalDport);
  const servers = new NftMap('servers', destination, ip.daddr);
  const ownAddress = new NftMap('own-address', destination, ip.daddr);
  const ports = new NftSet('ports', destination);
  const addresses = new NftSet('addresses', ip.saddr);
  return {
    sets: [
      servers.with(served, (each) => ({ key: [each.ip, each.port], value: each.server })),
      ownAddress.with(served, (each) => ({ key: [each.ip, each.port], value: each.localIp })),
      ports.with(served, (each) => ({ key: [each.ip, each.port] })),
      addresses.with(served, (each) => ({ key: each.ip })),
    ],
    chains: {
      prerouting: [
        { hook: 'prerouting', priority: DSTNAT, type: 'nat' },
        // Rewrite the destination from another host's VIP to this host's IP, because ufw drops packets whose destination is not local.
        rule(
          'another host has the VIP',
          ports.has(),
          fib.daddrType.isNot(LOCAL),
          ip.daddr.set(ownAddress.get()),
        ),
      ],
      'after-firewall': [
        // After all firewalls, but before conntrack confirms the connection (at priority INT_MAX - 1 for IPv6).
        { hook: 'input', priority: 2_000_000_000 },
        rule(
          'accepted: a copy begins the connection',
          ct.isUnconfirmed,
          ports.has(beforeDnat),
          ip.daddr.set(ip.originalDaddr),
          dup(ownAddress.get()),
          drop,
        ),
      ],
      track: [
        { hook: 'output', priority: RAW },
        // Match only the copy that is reinjected through loopback, not those that lbd forwards to other hosts.
        rule(
          'the kernel marks a copy as untracked; setting a zone undoes that',
          ct.state.hasAny(UNTRACKED),
          meta.oifIsLoopback,
          ports.has(),
          ct.zone.set(0),
        ),
      ],
      output: [{ hook: 'output', priority: DSTNAT, type: 'nat' }, rule(dnat(family, servers.get()))],
      postrouting: [
        // CNIs masquerade pod IPs at the standard priority.
        { hook: 'postrouting', priority: SRCNAT - 5, type: 'nat' },
        rule(
          'the VIP may move away from a local client',
          addresses.has(),
          snat(family, ownAddress.get(beforeDnat)),
        ),
        rule(
          'the server of this host sees the client, whatever a CNI masquerades',
          meta.oifIsLoopback,
          ports.has(beforeDnat),
          snat(family, ip.saddr),
        ),
        rule('answers have to come back through this host', snat(family, ownAddress.get(beforeDnat))),
      ],
    },
  };
}
