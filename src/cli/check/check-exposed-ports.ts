/** Finds host ports that are also reachable on Service VIPs, because their programs listen on the wildcard address. */

import type { Config } from '../../config/types.ts';
import { BOTH_FAMILIES, familyOf } from '../../lib/ip.ts';
import { socketsOf } from '../../sys/sockets/socket-queries.ts';
import { note, type Section, warning } from './check-report.ts';

const TITLE = 'Host ports on VIPs';
const KNOWN_PORTS: Readonly<Record<string, string>> = {
  '22/tcp': 'SSH',
  '2379/tcp': 'etcd',
  '4789/udp': 'VXLAN pod network',
  '6443/tcp': 'API server',
  '8472/udp': 'VXLAN pod network',
  '10250/tcp': 'kubelet',
};

/** Lists the host ports, such as SSH, that are open on VIPs because the port filter is off, or the kernel rejects it with `filterError`. */
export function checkExposedPorts(
  { pools, servicePortsOnly }: Pick<Config, 'pools' | 'servicePortsOnly'>,
  filterError: string | undefined,
  sockets = socketsOf,
): Section {
  const vipPools = pools.filter(({ rules }) => rules?.isOfHost !== true);
  const isOff = servicePortsOnly === false;
  if (vipPools.length === 0 || (!isOff && filterError === undefined)) return { title: TITLE, remarks: [] };
  const hasV4 = vipPools.some(({ ranges }) => ranges.some(({ first }) => familyOf(first) === 'v4'));
  const ports = openPorts(sockets, hasV4);
  if (ports.length === 0) return { title: TITLE, remarks: [] };
  const names = ports.map((port) => (port in KNOWN_PORTS ? `${port} (${KNOWN_PORTS[port]})` : port));
  const text = `These host ports are also reachable on the VIPs of Services, unless a firewall blocks them: ${names.join(', ')}.`;
  const remark = isOff
    ? note(`${text} The port filter is off, because [firewall] has service_ports_only = false.`)
    : warning(
        `${text} The kernel rejected lbd's port filter (${filterError}). It needs Linux 5.12 and nf_tables with ct and fib.`,
      );
  return { title: TITLE, remarks: [remark] };
}

/** Lists the ports that listen on the wildcard address, as in `22/tcp`. A socket on `::` counts for both IP families. */
function openPorts(sockets: typeof socketsOf, hasV4: boolean): readonly string[] {
  return (['tcp', 'udp'] as const).flatMap((protocol) => {
    const allSockets = (hasV4 ? BOTH_FAMILIES : (['v6'] as const)).flatMap((family) =>
      sockets({ protocol, family, port: 'any' }),
    );
    // Keep only wildcard listeners. A UDP socket with a remote port is a client, not a listener.
    const listeners = allSockets.filter(
      ({ local, remote }) => ['0.0.0.0', '::'].includes(local.ip) && remote.port === 0,
    );
    const portNumbers = [...new Set(listeners.map(({ local }) => local.port))].sort(
      (left, right) => left - right,
    );
    return portNumbers.map((port) => `${port}/${protocol}`);
  });
}
