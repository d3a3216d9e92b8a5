import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { RoutingDaemon } from '../../support/routing.ts';
import type { RealCluster } from './real-cluster.ts';

/** Starts BIRD on the router, configured as in the manual. Resolves with lbd's side: the peer, and the pool "routed". */
export async function startRouter({ router }: RealCluster): Promise<string> {
  const manual = readFileSync(join(import.meta.dirname, '../../../docs/routers.md'), 'utf8');
  const [, bird] = /^```bird\n(.*?)^```$/ms.exec(manual) ?? [];
  await RoutingDaemon.startBird(router, `router id 10.0.0.1;\n${bird}`);
  return '[bgp]\nasn = 64512\n[[bgp.peer]]\nasn = 64513\n[[pool]]\nname = "routed"\naddresses = ["198.51.100.0/28"]\n';
}
