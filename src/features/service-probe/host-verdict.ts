/**
 * What this host's failing ports say about its VIPs, in each IP family. Pure.
 *
 *   what fails                                        the host is in doubt for
 *   a port                                            its VIP
 *   ports of two namespaces                           also the VIPs that no probe can judge, such as UDP
 *   ports of two namespaces, or of the only one,      all VIPs
 *   and no port has answered since
 *
 * One tenant can make its own pods refuse a node. That must not move the VIPs of others (safety rule 14).
 *
 * A broken tunnel fails ports at both of its ends. So the last two rows count only conclusive failures, and spare the VIPs whose pods
 * are all on this host: those may work nowhere else. They also spare those whose clients are answered.
 */

import type { ProbeVerdict } from '../../daemon/evidence/forwarding-test/saved-forwarding.ts';
import { fairOrder, namespaceOf, tenantOf } from '../../lib/fair-share.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import { SETS } from '../../placement/facts/facts.ts';
import type { FailingPort } from './checks.ts';

export type VerdictInputs = {
  readonly failing: readonly FailingPort[];
  /** When any port last answered through this host. */
  readonly answeredAt: Readonly<Record<Family, Instant>>;
  readonly vips: readonly { readonly ip: Ip; readonly services: readonly string[] }[];
  readonly canJudge: (ip: Ip) => boolean;
  /** Whether all of the VIP's pods are on this host, or its clients have been answered since the failures began. */
  readonly isSpared: (ip: Ip) => boolean;
  /** Whether the VIP would get traffic here without a doubt. Such VIPs come first, because gossip has room for only a few. */
  readonly needsDoubt: (ip: Ip) => boolean;
};

export function hostVerdict({
  failing,
  answeredAt,
  vips,
  canJudge,
  isSpared,
  needsDoubt,
}: VerdictInputs): ProbeVerdict {
  const unserved = new Set(fairOrder(failing, ({ service }) => namespaceOf(service)).map(({ ip }) => ip));
  const families: Family[] = [];
  const conclusive = failing.filter(({ isConclusive }) => isConclusive);
  for (const [family, ports] of Map.groupBy(conclusive, ({ ip }) => familyOf(ip))) {
    const tenants = new Set(ports.map(({ service }) => namespaceOf(service)));
    // An [[address]] has no namespace.
    const ofServices = vips.filter(
      ({ ip, services }) => familyOf(ip) === family && services.some(namespaceOf),
    );
    const isOnlyTenant = () =>
      ofServices.every(({ services }) =>
        services.map(namespaceOf).every((tenant) => tenant === '' || tenants.has(tenant)),
      );
    if (ports.some(({ since }) => since > answeredAt[family]) && (tenants.size > 1 || isOnlyTenant()))
      families.push(family);
    else if (tenants.size > 1)
      for (const { ip } of ofServices) if (!canJudge(ip) && !isSpared(ip)) unserved.add(ip);
  }
  const { true: urgent = [], false: others = [] } = Object.groupBy(unserved, (ip) => `${needsDoubt(ip)}`);
  const staysHere = (ip: Ip) =>
    families.includes(familyOf(ip)) && !unserved.has(ip) && needsDoubt(ip) && isSpared(ip);
  const spared = fairOrder(
    vips.filter(({ ip }) => staysHere(ip)),
    ({ services }) => tenantOf(services),
  );
  return {
    vips: [...urgent, ...others].slice(0, SETS.unservedVips.max),
    families,
    sparedVips: spared.slice(0, SETS.selfContainedVips.max).map(({ ip }) => ip),
  };
}
