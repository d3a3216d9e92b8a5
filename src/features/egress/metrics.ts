import { type Metric, metric } from '../../daemon/status/metrics-text.ts';
import type { PortUsage } from './io/egress-conntrack.ts';

type EgressCounts = {
  readonly podCount: number;
  readonly portUse: Pick<PortUsage, 'total' | 'peak'>;
  readonly portCount: number;
};

export function egressMetrics({ podCount, portUse, portCount }: EgressCounts): readonly Metric[] {
  return [
    metric('gauge', 'lbd_egress_pods', 'Pods on this host that use an egress IP.', podCount),
    metric(
      'gauge',
      'lbd_egress_connections',
      'Outbound connections that use an egress IP. Updated every 10 s.',
      portUse.total,
    ),
    metric(
      'gauge',
      'lbd_egress_connections_to_one_server',
      'The highest number of egress connections to one destination IP and port.',
      portUse.peak,
    ),
    metric(
      'gauge',
      'lbd_egress_ports',
      'Source ports that this host has for egress: the connection limit per destination IP and port.',
      portCount,
    ),
  ];
}
