import { runtimeFile } from '../../sys/files/runtime-file.ts';
import { AddressCheckController } from './address-check-controller.ts';
import type { ClusterSubsystem } from './cluster-subsystem.ts';
import type { Context } from './context.ts';
import type { HostsSubsystem } from './hosts-subsystem.ts';
import { kubeProxyHealthOf } from './kube-proxy-health-controller.ts';
import type { Layer2Controller } from './layer2-controller.ts';
import type { NetworkSubsystem } from './network/subsystem.ts';
import { PodMoveController } from './pod-move-controller.ts';
import type { RoutedSubsystem } from './routed-subsystem.ts';

export type ChecksSubsystem = ReturnType<typeof buildChecks>;

type Sources = {
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hostWatches: HostsSubsystem;
  readonly routed: RoutedSubsystem;
  readonly layer2: Layer2Controller;
};

/** Builds the health checks: those of `[[address]]`, and kube-proxy's readiness for `externalTrafficPolicy: Local`. */
export function buildChecks(context: Context, { cluster, network, hostWatches, routed, layer2 }: Sources) {
  const { config, logger, changes, onChange } = context;
  const addressChecks = new AddressCheckController({
    config,
    isHeld: (ip) => network.isHeld(ip) || routed.routedVips.hasHostPrefix(ip),
    isRouted: (ip) => routed.vipModes.isRouted(ip),
    failingFile: runtimeFile(process.env, 'failing-checks.json'),
    getCredentials: () => cluster.client.localServerConnection(),
    onChange: () => {
      context.onOwnMetaChange();
      changes.emit('checks');
    },
    logger,
  });
  changes.on('moves', (moves) => addressChecks.moved(moves));
  const kubeProxy = kubeProxyHealthOf(config, {
    addresses: () => [...layer2.addresses(), ...routed.routedVips.addresses()],
    savedNodeIp: () =>
      Iterator.from(hostWatches.addresses.nodeAddresses()).find(({ name }) => name === config.host.node)?.ip,
    unreadyFile: runtimeFile(process.env, 'unready-vips.json'),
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
    addressChecks,
    podMoves: podMoves.moves,
    kubeProxy,
    controllers: kubeProxy === undefined ? [addressChecks, podMoves] : [addressChecks, podMoves, kubeProxy],
    start: () => addressChecks.start(),
  };
}
