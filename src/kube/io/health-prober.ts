import { errorText } from '../../lib/errors.ts';
import { formatEndpoint, type Ip } from '../../lib/ip.ts';
import { boundedRequest } from '../../sys/http-request.ts';
import type { HealthResult } from '../health-checks.ts';

const STATUS_ONLY = { timeoutMs: 1_000, maxBytes: 0, shouldReadBody: () => false };

/** Probes a node's healthCheckNodePort, as a cloud load balancer does. The result has a `reason` unless the status is 200. */
export function probeHealthPort(ip: Ip, port: number): Promise<HealthResult> {
  const endpoint = formatEndpoint(ip, port);
  return boundedRequest(`http://${endpoint}/healthz`, STATUS_ONLY).then(
    ({ status }) => ({ reason: status === 200 ? undefined : `${endpoint} returned ${status}` }),
    (error: NodeJS.ErrnoException) => ({
      reason: `${endpoint}: ${errorText(error)}`,
      failure: error.code === 'ECONNREFUSED' ? 'closed' : 'unanswered',
    }),
  );
}
