/** Explains why a protected address is not allocated. */

import { FAMILY_BITS, familyOf, formatPrefix, type Ip } from '../lib/ip.ts';
import type { ProtectedAddress, ProtectionLookup } from './types.ts';

/** Describes a protected address, for example `10.96.0.7 is in 10.96.0.0/12, the range of clusterIPs`. */
export function describeProtected(ip: Ip, { prefix, why }: ProtectedAddress): string {
  const isSingleIp = prefix.length === FAMILY_BITS[familyOf(prefix.network)];
  return isSingleIp ? `${ip} is ${why}` : `${ip} is in ${formatPrefix(prefix)}, ${why}`;
}

/** Why `ip` is protected, if it is. Advises a reservation only if that lifts all of its protections. */
export function protectionReason(
  ip: Ip,
  protectionOf: ProtectionLookup,
  service?: string,
): string | undefined {
  const protection = protectionOf(ip);
  if (protection === undefined) return undefined;
  const lasting = protectionOf(ip, ({ mayBeService }) => mayBeService === true);
  return lasting
    ? describeProtected(ip, lasting)
    : `${describeProtected(ip, protection)}; ${reserveAdvice(ip, service)}`;
}

function reserveAdvice(ip: Ip, service = 'NAMESPACE/NAME'): string {
  return `to give it to a Service anyway, add "${service}" = ["${ip}"] to the pool's [pool.reserve]`;
}
