import assert from 'node:assert/strict';
import { DMZ } from '../../support/vip-network-lab.ts';
import { blocksOf, PAGES } from '../../unit/docs/pages.ts';
import { batch } from './links.ts';
import type { Machine } from './machine.ts';
import { networkdIsDone, networkManagerIsDone } from './network-manager.ts';

/** VLAN 50 on the machines' wire. The lab's kernel may have no VLANs, so the router is a machine, too. */

/** The commands of docs/layer2.md that create the VLAN with this program. */
function manualCommands(program: 'networkctl' | 'nmcli'): string {
  const page = PAGES.find(({ path }) => path === 'docs/layer2.md');
  const block = blocksOf(page?.text ?? '').find(
    ({ text }) => text.includes('vlan50') && text.includes(program),
  );
  assert.ok(block !== undefined, `docs/layer2.md creates no VLAN with ${program}`);
  return `set -e\n${block.text}`;
}

const WITHOUT_IFUPDOWN = `ifdown eth0; printf 'auto lo\\niface lo inet loopback\\n' >/etc/network/interfaces`;

/** Hands eth0 over to systemd-networkd, and creates the VLAN as the manual says. */
export async function createVlanWithNetworkd(machine: Machine): Promise<void> {
  // As the manual advises. Without KeepConfiguration=yes, a restart of networkd removes the gossip address, and VIPs move.
  const network = `[Match]\nName=eth0\n[Network]\nAddress=${machine.ip}/24\nGateway=10.77.0.1\nIPv6AcceptRA=no\nKeepConfiguration=yes\n`;
  await machine.writeFile('/etc/systemd/network/10-eth0.network', network);
  await machine.run(`${WITHOUT_IFUPDOWN}; systemctl start systemd-networkd`);
  await networkdIsDone(machine);
  await machine.run(manualCommands('networkctl'));
}

/** Hands eth0 over to NetworkManager, and creates the VLAN as the manual says. */
export async function createVlanWithNetworkManager(machine: Machine): Promise<void> {
  const profile = `[connection]\nid=eth0\ntype=ethernet\ninterface-name=eth0
[ipv4]\nmethod=manual\naddress1=${machine.ip}/24,10.77.0.1\n[ipv6]\nmethod=disabled\n`;
  await machine.writeFile('/etc/NetworkManager/system-connections/eth0.nmconnection', profile, '600');
  await machine.run(`${WITHOUT_IFUPDOWN}; systemctl start NetworkManager`);
  await networkManagerIsDone(machine);
  await machine.run(manualCommands('nmcli'));
}

/**
 * Makes the machine the gateway of the VLAN, with a client in its network namespace `remote`. It is not the default gateway of the
 * other machines, so their replies arrive only through the VLAN. It offers addresses there by DHCP and SLAAC.
 */
export async function startRouter(router: Machine): Promise<void> {
  const network = `[Match]\nName=vlan50
[Network]\nAddress=${DMZ.v4.gateway}/27\nAddress=${DMZ.v6.gateway}/64\nDHCPServer=yes\nIPv6SendRA=yes
[DHCPServer]\nPoolOffset=20\nPoolSize=5\n[IPv6Prefix]\nPrefix=${DMZ.v6.subnet}\n`;
  await router.writeFile('/etc/systemd/network/20-vlan50.network', network);
  const near = [
    'link add link eth0 name vlan50 up type vlan id 50',
    'netns add remote',
    'link add outside up type veth peer name eth0 netns remote',
    'addr add 198.51.100.1/24 dev outside',
    'addr add 2001:db8:9::1/64 dev outside nodad',
  ];
  const far = [
    'link set eth0 up',
    'addr add 198.51.100.2/24 dev eth0',
    'addr add 2001:db8:9::2/64 dev eth0 nodad',
    'route add default via 198.51.100.1',
    'route add default via 2001:db8:9::1',
  ];
  await router.run(
    `set -e
    sysctl -q net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
    ${batch('ip', near)}
    ${batch('ip -n remote', far)}
    systemctl start systemd-networkd
    /usr/lib/systemd/systemd-networkd-wait-online --interface vlan50`,
  );
}
