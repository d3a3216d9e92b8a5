import type { StatusDocument } from '../../../../../src/daemon/types.ts';
import { electionStatus, member, owner } from '../../../cli/support/election-status.ts';
import { ip, statusDocument } from '../../../cli/support/status-document.ts';

/** The status of one of `hosts` healthy hosts that together own a VIP for each of `services` Services. */
export function largeStatus({ services, hosts }: { services: number; hosts: number }): StatusDocument {
  const names = Array.from({ length: hosts }, (_, index) => `edge-${index + 1}`);
  const addresses = Array.from({ length: services }, (_, index) =>
    ip(`10.77.${Math.floor(index / 250)}.${(index % 250) + 1}`),
  );
  return statusDocument({
    services: addresses.map((address, index) => ({
      name: `team-${index % 20}/a-service-of-usual-length-${index}`,
      addresses: [address],
      state: 'announced',
      reason: undefined,
    })),
    election: electionStatus({
      members: names.map((name) => member(name, { isSelf: name === 'edge-1' })),
      owners: addresses.map((address, index) =>
        owner(address, { owner: names[index % hosts], heir: names[(index + 1) % hosts] }),
      ),
    }),
  });
}
