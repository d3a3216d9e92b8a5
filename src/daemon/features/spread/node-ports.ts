import type { MemberName } from '../../../election/types.ts';
import { hashText } from '../../../election/wire/rank.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import { ownAddress } from '../../../iface/host/own-address.ts';
import type { NodePort } from './nft/node-port-table.ts';
import { bucketHostsOf, type SpreadAddress } from './spread-plan.ts';

/**
 * Where programs on a host that is no node reach the addresses that hosts share: at a NodePort of one of these. Services without NodePorts have
 * none. Pure.
 */
export function nodePortsOf(
  self: MemberName,
  host: HostView,
  spreadAddresses: Iterable<SpreadAddress>,
): readonly NodePort[] {
  return [...spreadAddresses].flatMap((address) => {
    const { ip } = address;
    const selection = selectNic(ip, host);
    const here = selection.kind === 'nic' ? ownAddress(host, selection.nic, ip) : undefined;
    const nodes = bucketHostsOf(address).flatMap((each) => each.ip ?? []);
    const node = nodes.sort()[hashText(`${self} ${ip}`) % nodes.length];
    if (here === undefined || node === undefined) return [];
    return address.ports.flatMap(({ protocol, port, nodePort }) =>
      nodePort === undefined ? [] : [{ ip, protocol, port, here, node, nodePort }],
    );
  });
}
