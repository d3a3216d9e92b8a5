import type { Context } from '../act/context.ts';
import { combineFeatures, type Features } from '../act/feature.ts';
import { buildCore, type CoreSources } from '../act/feature-core.ts';
import { deadNodesFeature } from '../features/dead-nodes/feature.ts';
import { egressFeature } from '../features/egress/feature.ts';
import { keptConnectionsFeature } from '../features/kept-connections/feature.ts';
import { servicePortsOnlyFeature } from '../features/service-ports-only/feature.ts';
import { spreadFeature } from '../features/spread/feature.ts';

/** The list of optional features. They start, and get each plan and each notification, in this order. */
export function buildFeatures(context: Context, sources: CoreSources): Features {
  const core = buildCore(context, sources);
  const kept = keptConnectionsFeature(core);
  return combineFeatures([
    servicePortsOnlyFeature(core),
    kept,
    spreadFeature(core, kept.peers),
    egressFeature(core, kept.peers),
    deadNodesFeature(core),
  ]);
}
