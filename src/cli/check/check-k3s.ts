import type { Config } from '../../config/types.ts';
import { k3sNodeIpProblem, mayHoldV4Vip } from '../../daemon/messages/k3s-node-ip.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import type { Node } from '../../kube/types.ts';
import { type Section, warning } from './check-report.ts';

/** Warns if a VIP on this host would keep k3s from starting. */
export function checkK3s(config: Config, host: HostView | undefined, nodes: readonly Node[] = []): Section {
  const node = nodes.find(({ name }) => name === config.host.node);
  const found = host && k3sNodeIpProblem(node, (nic) => mayHoldV4Vip(nic, host, config));
  return { title: 'k3s', remarks: found === undefined ? [] : [warning(`${found.text}.`)] };
}
