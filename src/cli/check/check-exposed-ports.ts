/** Finds host ports that are also reachable on Service VIPs, because their programs listen on the wildcard address. */

import type { Config } from '../../config/types.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import { portName, portsReachableAt } from '../../lib/listening-ports.ts';
import { listeningSockets } from '../../sys/sockets/listening-sockets.ts';
import { socketsOf } from '../../sys/sockets/socket-queries.ts';
import { note, type Section, warning } from './check-report.ts';

const TITLE = 'Host ports on VIPs';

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
  const listening = listeningSockets(sockets);
  const wildcards = (hasV4 ? ['0.0.0.0', '::'] : ['::']) as Ip[];
  const names = portsReachableAt(wildcards, listening).map(portName);
  if (names.length === 0) return { title: TITLE, remarks: [] };
  const text = `These host ports are also reachable on the VIPs of Services, unless a firewall blocks them: ${names.join(', ')}.`;
  const remark = isOff
    ? note(`${text} The port filter is off, because [firewall] has service_ports_only = false.`)
    : warning(
        `${text} The kernel rejected lbd's port filter (${filterError}). It needs Linux 5.12 and nf_tables with ct and fib.`,
      );
  return { title: TITLE, remarks: [remark] };
}
