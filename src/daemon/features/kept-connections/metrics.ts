import { type Metric, metric } from '../../tell/metrics-text.ts';

export function keptMetrics(passedPackets: number): readonly Metric[] {
  return [
    metric(
      'counter',
      'lbd_passed_packets_total',
      'Packets of connections that began on another host, before the address moved. This host passed them on to that one. Counted once a minute.',
      passedPackets,
    ),
  ];
}
