import { ebpfProxyOf } from '../../iface/host/ebpf-proxy.ts';
import { BOTH_FAMILIES, familyOf } from '../../lib/ip.ts';
import { takenOverSince, type VipPlan } from '../plan/vip-plan.ts';
import { networksOfOthers } from '../state/cluster-hosts.ts';
import { HostAddressWatch } from '../state/hosts/host-address-watch.ts';
import { PrefixPool } from './allocation/prefix-pool.ts';
import { trackCiliumNodes } from './cilium-nodes.ts';
import type { ClusterSubsystem } from './cluster-subsystem.ts';
import type { Context } from './context.ts';
import { HostDrain } from './gossip/host-drain.ts';
import { makeForwardingWatch } from './make-forwarding-watch.ts';
import type { NetworkSubsystem } from './network/subsystem.ts';

export type HostsSubsystem = ReturnType<typeof buildHosts>;

/** Builds the subsystem that tracks all hosts' IPs and IPv6 prefixes, and whether this host is drained and can forward traffic. */
export function buildHosts(
  context: Context,
  { cluster, network }: { readonly cluster: ClusterSubsystem; readonly network: NetworkSubsystem },
) {
  const { config, logger, changes, peers, onChange } = context;
  const { forwarding, close } = makeForwardingWatch(context, cluster, network);
  changes.on('moves', (moves) =>
    forwarding.testSoon(moves.flatMap(({ ip, to }) => (to === config.host.name ? familyOf(ip) : []))),
  );
  let lastPlan: VipPlan | undefined;
  const apply = (plan: VipPlan): void => {
    forwarding.testSoon(takenOverSince(lastPlan, plan).map(({ ip }) => familyOf(ip)));
    // A host that is undrained or loses its label gets a share of active-active VIPs without any hand-over.
    if (lastPlan !== undefined && ownTierIn(plan) < ownTierIn(lastPlan)) forwarding.testSoon(BOTH_FAMILIES);
    lastPlan = plan;
  };
  const ciliumNodes = trackCiliumNodes(
    context,
    () => ebpfProxyOf(network.observed().links.values(), forwarding.lacksProxy) === 'cilium',
  );
  const prefixPool = new PrefixPool({
    config,
    view: network.host,
    addresses: () => network.observed().addresses.values(),
    otherPrefixes: () => networksOfOthers(peers()),
    onChange,
  });
  changes.on('kernel', (change) => prefixPool.kernelChanged(change));
  const addresses = new HostAddressWatch({
    ...context,
    config: () => ({ ...context.currentConfig(), pools: prefixPool.currentPools }),
    nodes: cluster.nodes,
    isNodeListSettled: () => cluster.client.areNodesListedOrDenied(),
    host: network.host,
    isHeld: network.isHeld,
  });
  changes.on('members', () => addresses.membersChanged());
  return {
    drain: new HostDrain(config.state.directory, logger),
    forwarding,
    ciliumNodes,
    prefixPool,
    addresses,
    controllers: [{ apply, problems: () => forwarding.problems() }],
    start: () => forwarding.start(),
    /** Stops testing whether this host can forward traffic. Called at shutdown; the last result stays readable. */
    quiesce: () => forwarding.close(),
    close: () => Promise.all([addresses.close(), close()]),
  };
}

function ownTierIn({ hosts }: VipPlan): number {
  return hosts.tierHere;
}
