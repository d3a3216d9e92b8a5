import type { MemberView } from '../../election/explain.ts';
import type { AddressStatus } from '../../iface/types.ts';
import type { Service } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';

type VipLookups = {
  readonly ownStatusOf: (ip: Ip) => Pick<AddressStatus, 'kind'> | undefined;
  readonly membersOf: (ip: Ip) => readonly Pick<MemberView, 'role'>[];
};

/**
 * Warns if several nodes serve a routed VIP of a Service with `sessionAffinity: ClientIP`, because each node remembers only its own
 * clients. Also warns without gossip, since any number of nodes may then serve the VIP.
 */
export function affinityWarning(
  { isSticky }: Pick<Service, 'isSticky'>,
  addresses: readonly Ip[],
  { ownStatusOf, membersOf }: VipLookups,
): string | undefined {
  const hasSeveralNodes = (ip: Ip) => {
    if (ownStatusOf(ip)?.kind !== 'virtual') return false;
    const members = membersOf(ip);
    return members.length === 0 || members.filter(({ role }) => role === 'owner').length > 1;
  };
  if (isSticky !== true || !addresses.some(hasSeveralNodes)) return undefined;
  return (
    'sessionAffinity ClientIP works only while a client reaches the same node, and ECMP that hashes on ports sends it to several. ' +
    'Make the routers hash on the source and destination IP only'
  );
}
