/**
 * The gate (`gate.bpf.c`) falls back to Cilium in these cases:
 *
 *   no host knows a forwarded packet             the last host returns it to the owner, whose Cilium gets the connection
 *   Cilium may have older connections            unknown packets go to Cilium, for up to three hours (`gate-maps.ts`)
 *   a redirected SYN gets no answer              its retransmission goes to Cilium
 *   many redirected SYNs of a port get none      the port has no credit, and Cilium gets its SYNs, except for an occasional trial
 *   lbd crashes while a node is dead             the helper ends the redirects. Until then `guard-table.ts` drops the marked SYNs
 *   the agent reports a host firewall            unless `[ebpf] enabled` is set, the gate takes no new connection, and then detaches
 *
 * If the helper crashes or the agent restarts, the gate continues with its maps and the agent's last settings. It misses a server's
 * reset that leaves by another node or NIC, so a connection that has ended can keep the program attached until its entry expires.
 */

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
