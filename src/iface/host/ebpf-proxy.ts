import type { EbpfProxy } from '../../election/types.ts';
import type { Link } from '../types.ts';

/** Calico's Felix creates this pair of links only while its eBPF dataplane is enabled. */
const CALICO_LINKS: ReadonlySet<string> = new Set(['bpfin.cali', 'bpfout.cali']);
/** Cilium creates this link in every mode. */
const CILIUM_LINK = 'cilium_host';

/** The CNI that implements Services with eBPF, if any. lbd cannot query Cilium without root, so it assumes eBPF if kube-proxy is absent. */
export function ebpfProxyOf(
  links: Iterable<Pick<Link, 'name'>>,
  lacksKubeProxy: boolean,
): EbpfProxy | undefined {
  let proxy: EbpfProxy | undefined;
  for (const { name } of links) {
    if (CALICO_LINKS.has(name)) return 'calico';
    if (name === CILIUM_LINK && lacksKubeProxy) proxy = 'cilium';
  }
  return proxy;
}

/** Whether Cilium is the CNI, with or without kube-proxy. */
export function hasCilium(links: Iterable<Pick<Link, 'name'>>): boolean {
  return Iterator.from(links).some(({ name }) => name === CILIUM_LINK);
}
