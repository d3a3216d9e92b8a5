import { labelledMetric, type Metric, metric } from '../../daemon/status/metrics-text.ts';
import { OUTCOMES, type Outcome } from './ring-table.ts';

type FamilyFigures = {
  readonly hosts: readonly string[];
  readonly packets: Readonly<Record<Outcome, number>>;
};

export function ringMetrics(families: readonly FamilyFigures[]): readonly Metric[] {
  return [
    metric(
      'gauge',
      'lbd_ring_hosts',
      'Hosts among which routed VIPs keep their connections, including this one, or 0. Absent with `[virtual] keep_connections = false`.',
      new Set(families.flatMap(({ hosts }) => hosts)).size,
    ),
    labelledMetric(
      'counter',
      'lbd_ring_packets_total',
      'Packets to routed VIPs that this host forwarded to the next host, delivered to its own connection, got back as unknown, or limited in a flood.',
      'outcome',
      OUTCOMES.map((outcome) => [outcome, families.reduce((sum, { packets }) => sum + packets[outcome], 0)]),
    ),
  ];
}
