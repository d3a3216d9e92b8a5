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
  const survivesMove = (service: Service) =>
    service.ports.every(({ protocol }) => protocol === 'TCP') &&
    !service.isSticky &&
    !context.isForEgress(service) &&
    !gate.omittedServices.has(service.key);
  return {
    followsCordon: (_ip, users) => users.length > 0 && users.every(survivesMove),
    placementInputs: () => [gate.omittedServices],
    controllers: [{ apply: update }],
    facts: () => ({ isCordoned: state === 'cordoned', isCordonExempt: state === 'exempt' }),
  };
}
