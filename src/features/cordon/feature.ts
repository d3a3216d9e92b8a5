import type { Context } from '../../daemon/controllers/context.ts';
import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import type { Service } from '../../kube/types.ts';
import type { Gate } from '../common/gate.ts';
import type { PeerProbes } from '../keep-connections/feature.ts';
import { OwnCordon, type OwnCordonOptions } from './own-cordon.ts';

type CordonSources = Omit<OwnCordonOptions, 'keepsConnections' | 'testPaths'> & Pick<FeatureHost, 'changes'>;

/**
 * Gossips this host's part in hand-overs on a cordon (`[local] hand_over_on_cordon`). Each host speaks only for its own Node, so that
 * all rank alike even if their API data or their settings differ.
 */
export function cordonFeature(
  core: CordonSources,
  forwarding: Pick<Feature, 'connectionLoss'> & {
    readonly probes: { readonly sourceFilter: Pick<PeerProbes['sourceFilter'], 'testNow'> };
  },
  context: Pick<Context, 'isForEgress'>,
  gate: Pick<Gate, 'omittedServices'>,
): Feature {
  const cordon = new OwnCordon({
    ...core,
    keepsConnections: () => forwarding.connectionLoss?.() === undefined,
    testPaths: () => forwarding.probes.sourceFilter.testNow(),
  });
  core.changes.onAny(['claims', 'members', 'host-answers'], () => cordon.update());
  // UDP flows, kube-proxy's affinity records and outgoing connections do not follow a VIP.
  const costOfMove = (service: Service): string | undefined => {
    const { key, ports, isSticky } = service;
    const port = ports.find(({ protocol }) => protocol !== 'TCP');
    if (port !== undefined)
      return `flows to ${port.protocol} port ${port.port} of ${key} could reach other pods`;
    if (isSticky) return `clients of ${key} would lose their session affinity`;
    if (context.isForEgress(service)) return `outgoing connections with the egress IP of ${key} could break`;
    if (gate.omittedServices.has(key))
      return `connections to ${key} would be reset: its ports exceed the limit of lbd's eBPF program`;
    return undefined;
  };
  const moveCost = (users: readonly Service[]): string | undefined =>
    users.length === 0
      ? 'the traffic of an [[address]] would reach another server'
      : users
          .values()
          .map(costOfMove)
          .find((cost) => cost !== undefined);
  return {
    followsCordon: (_ip, users) => moveCost(users) === undefined,
    moveCost,
    placementInputs: () => [gate.omittedServices],
    controllers: [{ apply: () => cordon.update() }],
    facts: () => ({ isCordoned: cordon.state === 'cordoned', isCordonExempt: cordon.state === 'exempt' }),
  };
}
