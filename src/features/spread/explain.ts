import type { AddressDetails, Client } from '../../daemon/status/explain.ts';
import type { ElectionView } from '../../election/election-view.ts';
import type { MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Spreading } from './io/spreading.ts';
import { clientStatuses, refusedSpread, spreadStatus } from './status.ts';

type ExplainQuery = {
  readonly ip: Ip;
  readonly owner: string | undefined;
  readonly client: Client | undefined;
  readonly election: ElectionView | undefined;
  /** The seed with which the kernel's rules hash a client to a host. */
  readonly seed: number;
};

/** For `lbctl explain`: each host's share of a VIP, and which host serves the client. */
export function explainSpread(
  spreading: Pick<
    Spreading,
    'spreadAddresses' | 'refused' | 'problems' | 'nodesWithoutLbd' | 'measuredConnectionsOf'
  >,
  { ip, owner, client, election, seed }: ExplainQuery,
): AddressDetails {
  const address = spreading.spreadAddresses.get(ip);
  if (address === undefined || election === undefined) {
    const refusal = spreading.refused.get(ip);
    return refusal === undefined ? {} : { sharing: refusedSpread(refusal) };
  }
  const { ownership } = election;
  const inputs = {
    address,
    owner,
    members: ownership.rolesOf(ip).map(({ name }) => name),
    ineligibilityOf: (name: MemberName) =>
      ownership.whyNotSpreadHost(address.placement, name, address.unhealthyNodes),
    refusal: spreading.problems()[0]?.text,
    nodes: spreading.nodesWithoutLbd,
    labels: ownership.nodeRules.labels,
    measured: spreading.measuredConnectionsOf(ip),
  };
  return { sharing: spreadStatus(inputs), ...(client && { client: clientStatuses(inputs, client, seed) }) };
}
