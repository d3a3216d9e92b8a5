import { AddressCheckController } from './address-check-controller.ts';
import type { ClusterSubsystem } from './cluster-subsystem.ts';
import type { Context } from './context.ts';
import { healthChecksOf } from './kube-proxy-health-controller.ts';
import type { Layer2Controller } from './layer2-controller.ts';
import type { NetworkSubsystem } from './network/subsystem.ts';
import { PodMoveController } from './pod-move-controller.ts';
import type { RoutedSubsystem } from './routed-subsystem.ts';

export type ChecksSubsystem = ReturnType<typeof buildChecks>;

type Sources = {
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly routed: RoutedSubsystem;
  readonly layer2: Layer2Controller;
};

/** Builds the health checks: those of `[[address]]`, and kube-proxy's readiness for `externalTrafficPolicy: Local`. */
export function buildChecks(context: Context, { cluster, network, routed, layer2 }: Sources) {
  const { config, logger, changes, onChange } = context;
  const statics = new AddressCheckController({
    config,
    isHeld: (ip) => network.isHeld(ip) || routed.virtual.hasAlone(ip),
    isRouted: (ip) => routed.places.isRouted(ip),
    identify: () => cluster.client.localServerConnection(),
    onChange: () => {
      context.onOwnChange();
      changes.emit('checks');
    },
    logger,
  });
  changes.on('moves', (moves) => statics.moved(moves));
  const kubeProxy = healthChecksOf(config, {
    addresses: () => [...layer2.addresses(), ...routed.virtual.addresses()],
    logger,
    onChange,
  });
  const podMoves = new PodMoveController({
    node: config.host.node,
    nodes: () => cluster.client.nodes(),
    onChange,
  });
  changes.on('members', () => {
    if (podMoves.moves.isMoving) onChange();
  });
  return {
    statics,
    podMoves: podMoves.moves,
    /** Undefined when the configuration turns these checks off. */
    kubeProxy,
    parts: kubeProxy === undefined ? [statics, podMoves] : [statics, podMoves, kubeProxy],
    start: () => statics.start(),
  };
}
