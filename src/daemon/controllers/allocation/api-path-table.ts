/**
 * The nftables table `inet lbd-api` keeps this host's API server reachable when a Service on the host's own IP has taken its port. It
 * exempts loopback connections to that port from conntrack: lbd's, and kube-proxy's, which must learn that lbd revoked the VIP.
 * kube-proxy's rules then neither redirect nor reject them, as NAT needs conntrack and its filter matches only `ct state new`.
 *
 * Replies are matched by these clients' source ports, because replies to clients of the clusterIP must stay tracked for NAT.
 */

import { TableDefinition } from '../../../nft/definition.ts';
import { meta, tcp, th } from '../../../nft/fields.ts';
import { NftSet } from '../../../nft/sets.ts';
import { notrack } from '../../../nft/statements.ts';
import { RAW, rule } from '../../../nft/table.ts';

/** How long replies to an API client's port bypass conntrack after the client's last packet. An idle client sends a packet every 10 s. */
const CLIENT_PORT_TIMEOUT_MS = 30_000;

export const API_PATH_TABLE = new TableDefinition('lbd-api', ['inet'], (_, serverPort: number) => {
  const ownPorts = new NftSet('own-ports', th.sport, {
    flags: ['dynamic', 'timeout'],
    timeoutMs: CLIENT_PORT_TIMEOUT_MS,
  });
  return {
    sets: [ownPorts],
    chains: {
      output: [
        { hook: 'output', priority: RAW },
        rule(
          'from this host to the API server',
          meta.oifIsLoopback,
          tcp.dport.is(serverPort),
          ownPorts.update(),
          notrack,
        ),
        rule('its replies', meta.oifIsLoopback, tcp.sport.is(serverPort), ownPorts.has(th.dport), notrack),
      ],
    },
  };
});
