import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Config } from '../../config/types.ts';
import { k3sNodeIpProblem, mayHoldV4Vip } from '../../daemon/messages/k3s-node-ip.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { K3S_DROP_IN } from '../../kube/k3s-args.ts';
import type { Node } from '../../kube/types.ts';
import { filesWithNodeIp } from '../workarounds/k3s-files.ts';
import { type Section, warning } from './check-report.ts';

/** Warns if a VIP on this host would keep k3s from starting, or if lbd's drop-in is in the way. `root` replaces `/` in tests. */
export function checkK3s(
  config: Config,
  host: HostView | undefined,
  nodes: readonly Node[] = [],
  root = '/',
): Section {
  if (existsSync(join(root, K3S_DROP_IN))) {
    // Other drop-ins override lbd's.
    const conflicts = filesWithNodeIp(root).filter((file) => dirname(file) !== dirname(K3S_DROP_IN));
    const text = (file: string) => `${file} and lbd's drop-in both set node-ip: delete ${K3S_DROP_IN}.`;
    return { title: 'k3s', remarks: conflicts.map((file) => warning(text(file))) };
  }
  const node = nodes.find(({ name }) => name === config.host.node);
  const found = host && k3sNodeIpProblem(node, (nic) => mayHoldV4Vip(nic, host, config));
  return { title: 'k3s', remarks: found === undefined ? [] : [warning(`${found.text}.`)] };
}
