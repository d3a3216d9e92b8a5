import type { Peer } from '../../election/peers.ts';
import type { EbpfProxy } from '../../election/types.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { EBPF_RESET_TEXT, gateUnavailableText } from '../common/ebpf-proxies.ts';

/**
 * Why an eBPF proxy resets connections when a VIP leaves the host `from`, if it does. Beside Cilium, that depends on the new owner alone:
 * its gate forwards packets even to a previous owner that has none. `whyUnavailable` is this host's own reason, if any.
 */
export function whyProxyResets(
  proxy: EbpfProxy,
  peers: readonly Pick<Peer, 'name' | 'facts' | 'isConfirmedDown'>[],
  from: string | undefined,
  whyUnavailable: string | undefined,
): string | undefined {
  const running = peers.filter(({ isConfirmedDown }) => !isConfirmedDown);
  if (proxy !== 'cilium' || !running.some(({ facts }) => facts.hasEbpfGate))
    return whyUnavailable === undefined ? EBPF_RESET_TEXT[proxy] : gateUnavailableText(whyUnavailable);
  // A node on which kube-proxy still runs does not gossip that Cilium handles its Services.
  const isGossiped = running.some(({ facts }) => facts.hasCiliumProxy);
  const lacking = running.filter(
    ({ name, facts }) =>
      name !== from && !facts.hasEbpfGate && (isGossiped ? facts.hasCiliumProxy : !facts.isNonNode),
  );
  if (lacking.length === 0) return undefined;
  return `the new owner needs lbd's eBPF program, which is not in effect on ${listNames(lacking.map(({ name }) => name))}`;
}
