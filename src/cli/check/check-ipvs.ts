import type { Config } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { LbdError } from '../../lib/errors.ts';
import { readSysctlNumber } from '../../sys/sysctl.ts';
import { note, type Section } from './check-report.ts';

export const STRICT_ARP_TEXT =
  'a node without lbd answers ARP for every VIP, unless kube-proxy has ipvs.strictARP: true';

/** Builds the IPVS section of `lbd check`, which is empty with other Service proxies. */
export function checkIpvs(
  { gossip, deadNodes }: Pick<Config, 'gossip' | 'deadNodes'>,
  observed: { readonly host: Pick<HostView, 'hasIpvs'> } | string,
  isArpStrict: () => boolean = hasStrictArp,
): Section {
  const title = 'IPVS';
  if (typeof observed === 'string' || observed.host.hasIpvs !== true) return { title, remarks: [] };
  const wantsAvoidance = gossip !== undefined && deadNodes.enabled;
  return {
    title,
    remarks: [
      ...(wantsAvoidance ? [note('Dead node avoidance is not available with IPVS.')] : []),
      ...(isArpStrict() ? [] : [note(`Run lbd on all nodes: ${STRICT_ARP_TEXT}.`)]),
    ],
  };
}

/** Whether the Service proxy enables strict ARP. It writes `conf.all`, and lbd only the values of NICs. */
export function hasStrictArp(): boolean {
  try {
    return readSysctlNumber({ family: 'ipv4', interface: 'all', key: 'arp_ignore' }) > 0;
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return false;
  }
}
