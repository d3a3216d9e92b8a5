import { type Metric, metric } from '../../daemon/status/metrics-text.ts';

export function keptConnectionMetrics(forwardedPackets: number): readonly Metric[] {
  return [
    metric(
      'counter',
      'lbd_passed_packets_total',
      'Packets of existing connections that this host forwarded to the previous owner of a VIP. Updated once a minute.',
      forwardedPackets,
    ),
  ];
}
