import { type Metric, metric } from '../../tell/metrics-text.ts';
import type { PortUse } from './io/leaving-connections.ts';

type Figures = {
  readonly podCount: number;
  readonly portUse: Pick<PortUse, 'total' | 'most'>;
  readonly portCount: number;
};

export function egressMetrics({ podCount, portUse, portCount }: Figures): readonly Metric[] {
  return [
    metric(
      'gauge',
      'lbd_egress_pods',
      'Pods on this host that leave the cluster with the address of their Service.',
      podCount,
    ),
    metric(
      'gauge',
      'lbd_egress_connections',
      'Connections of these pods to machines outside. Counted every 10 s.',
      portUse.total,
    ),
    metric(
      'gauge',
      'lbd_egress_connections_to_one_server',
      'The most of them to one port of one server.',
      portUse.most,
    ),
    metric(
      'gauge',
      'lbd_egress_ports',
      'Ports of this host for them: so many connections to one port of one server are possible.',
      portCount,
    ),
  ];
}
