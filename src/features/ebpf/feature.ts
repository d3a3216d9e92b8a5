import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import { TableSocket } from '../../nft/io/table-socket.ts';
import type { Gate } from '../common/gate.ts';
import { GateController } from './io/gate-controller.ts';
import { HelperClient } from './io/helper-client.ts';

/** `[ebpf]`: lets connection forwarding and dead node avoidance work where Cilium replaces kube-proxy. Start with `gate.bpf.c`. */
export function ebpfFeature(
  core: FeatureHost,
): Feature & Pick<FeatureHost, 'ebpfProxy'> & { readonly gate: Gate } {
  const gate = new GateController({
    ...core,
    helper: new HelperClient(core.socket('ebpf')),
    guardTables: new TableSocket(core.socket('ebpf-guard')),
  });
  core.changes.onAny(['claims', 'vips-changed'], () => gate.onOwnersChange());
  core.changes.on('moves', (moves) => gate.recordMoves(moves));
  gate.onChange(core.gossipMeta);
  core.ciliumAgent.watchAgent(() => gate.agentHealth);
  return {
    gate,
    ebpfProxy: () => (gate.isProxyReplaced ? 'cilium' : core.ebpfProxy()),
    controllers: [gate],
    start: () => gate.start(),
    facts: () => ({ hasEbpfGate: gate.isForwarding }),
    status: () => (gate.status === undefined ? {} : { ebpf: gate.status }),
  };
}
