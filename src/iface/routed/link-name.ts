import type { Link } from '../types.ts';
import { isRoutedLink } from './routed-link.ts';

/**
 * The dummy link's name on hosts with Calico. By default (`first-found`), calico-node takes the node IP from the first link that is
 * not excluded, and the same VIP on every node breaks pod networking. Names that start with "dummy" are excluded
 * (DEFAULT_INTERFACES_TO_EXCLUDE in node/pkg/lifecycle/startup/autodetection).
 */
export const CALICO_SAFE_NAME = 'dummy-lb0';

const CALICO_EXCLUDED_NAMES = /^dummy/;
/** Calico's links for pods (`cali12d4a061371`), VXLAN and WireGuard (`vxlan-v6.calico`, `wireguard.cali`), and eBPF (`bpfin.cali`). */
const CALICO_LINK = /^cali[0-9a-f]{11}$|\.cali(co)?$/;

export type LinkNameInput = {
  /** The value of `[virtual] interface`, or its default. */
  readonly configuredName: string;
  readonly isNameConfigured: boolean;
  readonly links: Iterable<Pick<Link, 'name' | 'kind' | 'mac'>>;
  /** The dummy link's name as saved by an earlier run, possibly before a reboot. */
  readonly savedName: string | undefined;
  readonly hasCalico: boolean;
};

export function isCalicoLink({ name }: Pick<Link, 'name'>): boolean {
  return CALICO_LINK.test(name);
}

/** Chooses the name of lbd's dummy link. An earlier name is kept, even across reboots, because routing daemons may refer to it. */
export function chooseRoutedLinkName(input: LinkNameInput): string {
  const { configuredName, isNameConfigured, links, savedName, hasCalico } = input;
  if (isNameConfigured) return configuredName;
  const ownNames = new Set([...links].filter((link) => isRoutedLink(link as Link)).map(({ name }) => name));
  const defaultNames = [configuredName, CALICO_SAFE_NAME];
  const earlierName =
    defaultNames.find((name) => ownNames.has(name)) ?? defaultNames.find((name) => name === savedName);
  return earlierName ?? (hasCalico ? CALICO_SAFE_NAME : configuredName);
}

/** The warning about the dummy link's name on a Calico host, if any. Calico may take a VIP as the node IP, or lbd has renamed the link. */
export function calicoWarning(name: string, isNameConfigured: boolean, isInUse: boolean): string | undefined {
  const method = 'IP_AUTODETECTION_METHOD=kubernetes-internal-ip in calico-node';
  if (!CALICO_EXCLUDED_NAMES.test(name)) {
    if (isNameConfigured && isInUse) return undefined;
    return (
      `Calico is on this host and can mistake a VIP on ${name} for the node's address, which breaks pod networking: ` +
      `set [virtual] interface = "${CALICO_SAFE_NAME}", or ${method}`
    );
  }
  if (isNameConfigured) return undefined;
  return (
    `Because Calico is on this host, lbd named its interface ${name}: Calico can mistake a VIP on kube-lb0 for the node's address. ` +
    `To keep the name and silence this warning, set [virtual] interface = "${name}"; for kube-lb0, set that and ${method}`
  );
}
