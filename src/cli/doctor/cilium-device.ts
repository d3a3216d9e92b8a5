import { queryAgent } from '../../features/ebpf/io/cilium-agent.ts';
import { Rtnetlink } from '../../iface/io/netlink/rtnetlink.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import { checkCiliumDevice } from '../check/check-cilium-devices.ts';
import { type Finding, findingsOf } from './findings.ts';

/** Reports a VIP's NIC that Cilium does not serve. A test connection cannot show that, because Cilium translates it in connect(2). */
export async function ciliumDeviceFindings(nic: string): Promise<readonly Finding[]> {
  const agent = await queryAgent();
  if (!agent.ok || !agent.value.replacesKubeProxy || agent.value.devices.includes(nic)) return [];
  const rtnetlink = new Rtnetlink({ logger: SILENT_LOGGER, onChange: () => {} });
  try {
    const { links } = await rtnetlink.start();
    return findingsOf([
      { title: 'Cilium', remarks: checkCiliumDevice(nic, [...links.values()], agent.value.devices) },
    ]);
  } finally {
    rtnetlink.close();
  }
}
