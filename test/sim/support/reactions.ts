import type { MemberName } from '../../../src/election/types.ts';
import { PeerHosts } from '../../../src/features/common/peer-hosts.ts';
import type { FlowDeletionLevel } from '../../../src/features/dead-nodes/flows.ts';
import { NodeStates, probeTargets } from '../../../src/features/dead-nodes/node-states.ts';
import { findSuspectNodes, type SuspectNode } from '../../../src/features/dead-nodes/suspect-nodes.ts';
import type { MapElement } from '../../../src/features/keep-connections/former-host-table.ts';
import { FormerHosts } from '../../../src/features/keep-connections/former-hosts.ts';
import type { NodeName } from '../../../src/kube/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { SimHost } from './host.ts';
import { NIC_INDEX } from './lan-plan.ts';
import type { SimProcess } from './process.ts';

export type SimNodes = ReadonlyMap<NodeName, SuspectNode['node']>;

/** The decisions of dead node avoidance and kept connections in one lbd process. */
export class Reactions {
  readonly process: SimProcess;
  readonly #host: SimHost;
  readonly #states = new NodeStates();
  readonly #formers: FormerHosts;
  readonly #peers: PeerHosts;
  readonly #elements = new Map<string, Ip>();

  constructor(host: SimHost, process: SimProcess) {
    this.process = process;
    this.#host = host;
    this.#formers = new FormerHosts(host.name as MemberName, () => NIC_INDEX);
    this.#peers = new PeerHosts({ reachability: process.reachability, peers: () => process.election.peers });
  }

  update(nodes: SimNodes): void {
    const { election, reachability, hostView } = this.process;
    const now = this.#host.clock();
    const missed = findSuspectNodes(election.peers.all, hostView, nodes, this.#states.dead);
    reachability.watch('dead nodes', probeTargets(missed));
    this.#states.update(missed, reachability.of, false, now);

    this.#formers.update({ peers: election.peers, claims: election.ownership.claims().list() });
    do {
      const { removed = [], added = [] } = this.#formers.takeChanges(now) ?? {};
      for (const { map, ip } of removed) this.#elements.delete(`${map} ${ip}`);
      for (const { map, ip, host } of added) this.#elements.set(`${map} ${ip}`, host);
    } while (this.#formers.applyProbes((ip) => this.#peers.isReachable(ip)));
    this.#peers.watch('kept connections', this.#formers.hostsToProbe, 'all');
  }

  /** Undefined unless new connections avoid the pods of that host. */
  sweepOf({ name }: SimHost): FlowDeletionLevel | undefined {
    return this.#states.deletionLevelOf(name as NodeName);
  }

  /** The host that gets the packets of connections that this one does not know. */
  nextHost(map: MapElement['map'], vip: Ip): SimHost | undefined {
    const ip = this.#elements.get(`${map} ${vip}`);
    return ip && this.#host.world.placeOf(ip)?.host;
  }
}
