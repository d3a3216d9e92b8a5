import { labelledMetric, type Metric } from '../../daemon/status/metrics-text.ts';
import type { Traffic } from './nft/traffic-counters.ts';

/** Builds the active-active metrics. `byHost` is the traffic that this host, as the owner of VIPs, has sent to each host. */
export function spreadMetrics(byHost: ReadonlyMap<string, Traffic>): readonly Metric[] {
  const counterByHost = (name: string, help: string, value: (traffic: Traffic) => number): Metric => {
    const samples = [...byHost].map(([host, traffic]) => [host, value(traffic)] as const);
    return labelledMetric('counter', name, help, 'to', samples);
  };
  return [
    counterByHost(
      'lbd_spread_connections_total',
      'New TCP connections to active-active VIPs that this host owns, by serving host. Updated every 10 s.',
      ({ connections }) => connections,
    ),
    counterByHost(
      'lbd_spread_bytes_total',
      'Bytes from clients to active-active VIPs that this host owns, by serving host.',
      ({ bytes }) => bytes,
    ),
  ];
}
