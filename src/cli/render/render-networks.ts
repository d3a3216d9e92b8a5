import type { NetworkStatus } from '../../daemon/types.ts';
import type { Cell } from '../../lib/text/table.ts';

/** The rows of `lbctl status` that say what this host reaches on each VIP network. */
export function networkRows(networks: readonly NetworkStatus[] = []): readonly (readonly Cell[])[] {
  return networks.map((network) => ['  VIP network', networkCell(network)]);
}

function networkCell(network: NetworkStatus): Cell {
  const { name, family, state, interface: nic, gateway, reason, members, silent } = network;
  // A pool without subnets has a network for each family.
  const title = name.includes('/') || family === 'v4' ? name : `${name} (IPv6)`;
  switch (state) {
    case 'absent':
      return `${title}: not served here: ${reason}`;
    case 'down':
      return { text: `${title} on ${nic}, which is down`, style: 'red' };
    case 'unreachable':
      return { text: `${title} on ${nic}: unreachable`, style: 'red' };
    case 'silent':
      return members.length === 0 && gateway === undefined
        ? `${title} on ${nic}`
        : { text: `${title} on ${nic}: no answer to probes`, style: 'yellow' };
    case 'members':
      return `${title} on ${nic}: other hosts answer`;
    case 'gateway':
      return silent.includes('members')
        ? {
            text: `${title} on ${nic}: the gateway ${gateway} answers, but no other host does; check the VLAN, unless the switch isolates ports`,
            style: 'yellow',
          }
        : `${title} on ${nic}: the gateway ${gateway} answers`;
  }
}
