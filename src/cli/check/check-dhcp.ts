import type { Config } from '../../config/types.ts';
import { DhcpClient } from '../../features/dhcp/io/dhcp-client.ts';
import { leaseIdentity } from '../../features/dhcp/io/lease-identity.ts';
import type { Nic } from '../../iface/host/nic.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { nicOfPool } from '../../iface/host/range-placement.ts';
import type { ServiceKey } from '../../kube/types.ts';
import { type Ip, isInRanges } from '../../lib/ip.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import { missingCapabilities } from '../../sys/capabilities.ts';
import { note, type Remark, type Section, unseen, warning } from './check-report.ts';

/** Requests a DHCP offer for each pool with `ipam = "dhcp"`, without taking a lease. `host` is undefined if the NICs are unreadable. */
export async function checkDhcp(
  { pools, host: { name: hostName } }: Pick<Config, 'pools' | 'host'>,
  host: HostView | undefined,
  isOffline: boolean,
): Promise<Section> {
  const dhcpPools = pools.filter(({ rules }) => rules?.maxLeases !== undefined);
  const remarks = dhcpPools.map(async ({ name, ranges }): Promise<Remark> => {
    const nic = host && nicOfPool(ranges, host);
    if (host !== undefined && nic === undefined)
      return warning(
        `Pool "${name}": no NIC of this host is up in its subnet, so this host cannot request leases.`,
      );
    if (isOffline || nic === undefined || missingCapabilities().length > 0)
      return unseen(`whether a DHCP server responds for pool "${name}".`);
    const offer = await requestOffer(nic, hostName);
    if (offer === undefined)
      return warning(
        `Pool "${name}": no DHCP server responds on ${nic.name}, so new Services would get no VIP from this pool.`,
      );
    if (isInRanges(offer, ranges))
      return note(`Pool "${name}": the DHCP server on ${nic.name} offers ${offer}.`);
    return warning(
      `Pool "${name}": the DHCP server on ${nic.name} offers ${offer}, which is outside the pool: correct its "addresses".`,
    );
  });
  return { title: 'DHCP', remarks: await Promise.all(remarks) };
}

/** Sends a DHCPDISCOVER on the NIC. Resolves with the first offered IP, or with undefined on a timeout. */
function requestOffer(nic: Nic, hostName: string): Promise<Ip | undefined> {
  const identity = leaseIdentity('lbctl check', hostName as ServiceKey);
  return new Promise((resolve) => {
    const client = new DhcpClient({
      logger: SILENT_LOGGER,
      random: Math.random,
      onChange: () => {
        const offer = client.leaseOf(identity.mac)?.offeredIp;
        client.close();
        resolve(offer);
      },
    });
    const request = { ip: undefined, isInStatus: false, acceptsOther: 'never' } as const;
    client.setLeases([{ serviceKey: hostName, identity, nic, request, isUsable: () => false }], () => false);
  });
}
