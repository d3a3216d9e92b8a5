import type { MemberName } from '../../election/types.ts';
import { type HostView, selectNic } from '../../iface/host/nic-selection.ts';
import { sourceAddressFor } from '../../iface/host/own-address.ts';
import { hashText } from '../../placement/rendezvous.ts';
import type { NodePort } from './nft/node-port-table.ts';
import { bucketHostsOf, type SpreadAddress } from './spread-plan.ts';
import { portName } from './spread-ports.ts';

/** Picks a node's NodePort for each port of each active-active VIP. A host without kube-proxy sends its own connections there. */
export function nodePortsOf(
  self: MemberName,
  host: HostView,
  spreadAddresses: Iterable<SpreadAddress>,
): readonly NodePort[] {
  return [...spreadAddresses].flatMap((address) => {
    const { ip } = address;
    const selection = selectNic(ip, host);
    const localIp = selection.kind === 'nic' ? sourceAddressFor(host, selection.nic, ip) : undefined;
    if (localIp === undefined) return [];
    const groups = Map.groupBy(address.ports, (port) => address.hostsByPort?.get(portName(port)));
    return [...groups].flatMap(([spreadHosts = address.spreadHosts, ports]) => {
      const nodes = bucketHostsOf({ ...address, spreadHosts }).flatMap((each) => each.ip ?? []);
      const node = nodes.sort()[hashText(`${self} ${ip}`) % nodes.length];
      return ports.flatMap(({ protocol, port, nodePort }) =>
        node === undefined || nodePort === undefined ? [] : [{ ip, protocol, port, localIp, node, nodePort }],
      );
    });
  });
}
