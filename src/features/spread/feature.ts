/**
 * ADR 16 has the design. `serving-hosts.ts` chooses the hosts that get new connections, and `search-roles.ts` those that a search for an
 * unknown connection visits. The tables are in `nft/`, and the `ip` ones also exist as `ip6`:
 *
 *   table               on                                     purpose
 *   netdev lbd          the owner                              distributes and counts connections
 *   ip lbd-spread       each host                              searches for a connection's host
 *   ip lbd-served       the owner                              counts the connections that it serves itself
 *   ip lbd-datagrams    the owner and standbys of some VIPs    distributes fragmented datagrams after reassembly
 *   ip lbd-servers      each host                              selects the server of an `[[address]]`
 *   ip lbd-node-ports   hosts that are not nodes               sends local programs to NodePorts
 *
 * When a pod of a shared VIP moves, every host waits for the new node's kube-proxy before it sends the Service's ports there
 * (`daemon/state/pod-moves.ts`). The allocator derives the Services' conditions from gossip, so it need not be in the VIP's subnet.
 */

import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import { probeTcpPort } from '../../sys/sockets/port-probe.ts';
import { runTestConnection } from '../common/io/test-connection.ts';
import { isOnVipNetwork } from '../common/vip-network-vips.ts';
import type { PeerProbes } from '../keep-connections/feature.ts';
import { explainSpread } from './explain.ts';
import { mismatchOf, spreadFacts } from './facts.ts';
import { TestRecord } from './io/connectivity-test-record.ts';
import { PlainNodes } from './io/plain-nodes.ts';
import { SpreadDriver } from './io/spread-driver.ts';
import { Spreading } from './io/spreading.ts';
import { spreadMetrics } from './metrics.ts';
import { nodesOutsideGossip } from './nodes-without-lbd.ts';
import { isSpreadAddress } from './spread-ports.ts';
import { refusalProblems, spreadProblems, withMeasuredShares, withSpreadHosts } from './status.ts';

/** Active-active (`spread`): several hosts serve the connections to one layer 2 VIP, with direct server return. */
export function spreadFeature(core: FeatureHost, probes: PeerProbes): Feature {
  const { config, currentConfig, logger, changes, election } = core;
  const nodes = new PlainNodes({
    ...core,
    listNodes: () => nodesOutsideGossip(election(), { addresses: core.nodeAddresses(), nodes: core.nodes() }),
    connect: probeTcpPort,
    onChange: () => spreading.schedule(),
  });
  const spreading: Spreading = new Spreading({
    ...core,
    nodes,
    probes,
    testRecord: new TestRecord(config.state.directory, logger, core.now),
    driver: new SpreadDriver(core.socket('spread')),
    runTestConnection,
  });
  probes.addCountedVips(() => spreading.remoteVips);
  changes.onAny(['claims', 'member-missed', 'host-answers', 'checks', 'kube-proxy'], () =>
    spreading.schedule(),
  );
  changes.on('members', () => spreading.membersChanged());
  // When the first Service's last host fails or stops, only a new plan makes the next Service's hosts eligible.
  changes.onAny(['members', 'member-missed'], () => {
    if (spreading.forwardsPorts) changes.emit('plan-input');
  });
  changes.on('host-answers', () => nodes.applyProbes());
  return {
    controllers: [spreading],
    start: () => spreading.start(),
    leave: () => spreading.leave(),
    facts: () => spreadFacts(spreading.advertised),
    isSpread: (ip, users) => isSpreadAddress(ip, users, currentConfig()) && !isOnVipNetwork(ip, core.host()),
    placementInputs: () => [core.host()],
    lacksRules: (ip) => spreading.lacksRules(ip),
    owners: (owners) => {
      const { spreadAddresses } = spreading;
      return withMeasuredShares(withSpreadHosts(owners, spreadAddresses), spreadAddresses, (ip) =>
        spreading.measuredConnectionsOf(ip),
      );
    },
    unserved: (services, plan) => spreading.unserved(services, plan),
    problems: (ownerOf) => [
      ...spreadProblems(spreading.spreadAddresses, ownerOf, spreading.hostsWithoutTestTarget, (host) =>
        mismatchOf(core.peers(), config.host.name, host, core.now()),
      ),
      ...refusalProblems(spreading.refused, currentConfig()),
    ],
    metrics: () => spreadMetrics(spreading.traffic),
    explainAddress: (ip, owner, client) =>
      explainSpread(spreading, { ip, owner, client, election: election(), seed: core.clusterSeed() }),
  };
}
