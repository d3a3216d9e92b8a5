import type { Election } from '../../../election/election.ts';
import { whyNotSpreadHost } from '../../../election/explain.ts';
import type { MemberName } from '../../../election/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { membersOf } from '../../status/election-status.ts';
import type { AddressDetails, Client } from '../../status/explain.ts';
import type { Spreading } from './io/spreading.ts';
import { clientStatuses, refusedSpread, spreadStatus } from './status.ts';

type ExplainQuery = {
  readonly ip: Ip;
  readonly owner: string | undefined;
  readonly client: Client | undefined;
  readonly election: Election | undefined;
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
  const state = election.ownership.inspect();
  const inputs = {
    address,
    owner,
    members: membersOf(election, ip).map(({ name }) => name),
    ineligibilityOf: (name: MemberName) =>
      whyNotSpreadHost(state, address.placement, name, address.unhealthyNodes),
    refusal: spreading.problems()[0]?.text,
    nodes: spreading.nodesWithoutLbd,
    labels: state.eligibility.rules.labels,
    measured: spreading.measuredConnectionsOf(ip),
  };
  return { sharing: spreadStatus(inputs), ...(client && { client: clientStatuses(inputs, client, seed) }) };
}
