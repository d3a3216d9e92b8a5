import type { Context } from '../controllers/context.ts';
import { combineFeatures, type Features } from '../controllers/feature.ts';
import { buildFeatureHost, type CoreSources } from '../controllers/feature-core.ts';
import { connectionForwardingFeature } from '../features/connection-forwarding/feature.ts';
import { cordonFeature } from '../features/cordon/feature.ts';
import { deadNodesFeature } from '../features/dead-nodes/feature.ts';
import { ebpfFeature } from '../features/ebpf/feature.ts';
import { egressFeature } from '../features/egress/feature.ts';
import { mtuRelayFeature } from '../features/mtu-relay/feature.ts';
import { resetDelayFeature } from '../features/reset-delay/feature.ts';
import { routedConnectionsFeature } from '../features/routed-connections/feature.ts';
import { servicePortsOnlyFeature } from '../features/service-ports-only/feature.ts';
import { spreadFeature } from '../features/spread/feature.ts';

/** Builds the optional features. They start, and receive the desired state and notifications, in this order. */
export function buildFeatures(context: Context, sources: CoreSources): Features {
  const core = buildFeatureHost(context, sources);
  const ebpf = ebpfFeature(core);
  const forwarding = connectionForwardingFeature(core, ebpf.gate);
  const spread = spreadFeature(core, forwarding.peers);
  return combineFeatures([
    servicePortsOnlyFeature(core),
    ebpf,
    forwarding,
    spread,
    egressFeature(core, forwarding.peers),
    cordonFeature(core, forwarding, context, ebpf.gate),
    deadNodesFeature(core, ebpf.gate),
    routedConnectionsFeature(core, forwarding.peers),
    mtuRelayFeature(core),
    resetDelayFeature(core),
  ]);
}
