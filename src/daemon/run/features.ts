import { bgpMigrationFeature } from '../../features/bgp-migration/feature.ts';
import { cordonFeature } from '../../features/cordon/feature.ts';
import { deadNodesFeature } from '../../features/dead-nodes/feature.ts';
import { ebpfFeature } from '../../features/ebpf/feature.ts';
import { egressFeature } from '../../features/egress/feature.ts';
import { keepConnectionsFeature } from '../../features/keep-connections/feature.ts';
import { mtuRelayFeature } from '../../features/mtu-relay/feature.ts';
import { observerFeature } from '../../features/observer/feature.ts';
import { routedConnectionsFeature } from '../../features/routed-connections/feature.ts';
import { servicePortsOnlyFeature } from '../../features/service-ports-only/feature.ts';
import { serviceProbeFeature } from '../../features/service-probe/feature.ts';
import { spreadFeature } from '../../features/spread/feature.ts';
import type { Context } from '../controllers/context.ts';
import { combineFeatures, type Features } from '../controllers/feature.ts';
import { buildFeatureHost, type CoreSources } from '../controllers/feature-core.ts';

/** Builds the optional features. They start, and receive the desired state and notifications, in this order. */
export function buildFeatures(context: Context, sources: CoreSources): Features {
  const core = buildFeatureHost(context, sources);
  const ebpf = ebpfFeature(core);
  // Cilium's agent knows better than the host's links whether it has replaced kube-proxy.
  const withAgentsView = { ...core, ebpfProxy: ebpf.ebpfProxy };
  const kept = keepConnectionsFeature(withAgentsView, ebpf.gate);
  const spread = spreadFeature(core, kept.probes);
  const cordon = cordonFeature(core, kept, context, ebpf.gate);
  const ring = routedConnectionsFeature(withAgentsView, kept.probes, ebpf.gate);
  const observing = observerFeature(core, ebpf.gate);
  return combineFeatures([
    servicePortsOnlyFeature(core),
    ebpf,
    kept,
    spread,
    egressFeature(core, kept.probes),
    cordon,
    observing,
    deadNodesFeature(core, ebpf.gate, observing.observer, ring.resetDelayMs),
    ring,
    mtuRelayFeature(core),
    bgpMigrationFeature(core),
    serviceProbeFeature(
      core,
      ebpf.gate,
      observing.observer,
      ({ kind }, users) =>
        (cordon.moveCost?.(users) ?? (kind === 'routed' ? ring : kept).connectionLoss?.()) === undefined,
    ),
  ]);
}
