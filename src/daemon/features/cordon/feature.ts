import type { NodeName, Service } from '../../../kube/types.ts';
import type { Context } from '../../controllers/context.ts';
import type { Feature, FeatureHost } from '../../controllers/feature.ts';
import type { Gate } from '../common/gate.ts';

/**
 * Gossips this host's part in hand-overs on a cordon (`[local] hand_over_on_cordon`). Each host speaks only for its own Node, so that
 * all rank alike even if their API data or their settings differ.
 */
export function cordonFeature(
  core: Pick<FeatureHost, 'currentConfig' | 'nodes' | 'changes' | 'gossipMeta'>,
  forwarding: Pick<Feature, 'connectionLoss'>,
  context: Pick<Context, 'isForEgress'>,
  gate: Pick<Gate, 'omittedServices'>,
): Feature {
  const currentState = () => {
    const { host, local } = core.currentConfig();
    const nodes = core.nodes();
    const keepsConnections = local.keepConnections && forwarding.connectionLoss?.() === undefined;
    if (!local.handOverOnCordon || !keepsConnections || nodes === undefined) return 'exempt';
    return nodes.get(host.node as NodeName)?.isCordoned ? 'cordoned' : 'uncordoned';
  };
  let state: ReturnType<typeof currentState> = 'exempt';
  const update = (): void => {
    const previous = state;
    state = currentState();
    if (state !== previous) core.gossipMeta();
  };
  core.changes.onAny(['claims', 'members', 'host-answers'], update);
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
    controllers: [{ apply: update }],
    facts: () => ({ isCordoned: state === 'cordoned', isCordonExempt: state === 'exempt' }),
  };
}
