import type { ConfigListing } from '../../config/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { boundedRequest, HttpTimeoutError } from '../../sys/http-request.ts';
import type { Limits, Output } from './bounded-program.ts';

/** Maps each wildcard listen address to the loopback address to connect to. */
const LOOPBACK_BY_WILDCARD: Readonly<Record<string, string>> = { '0.0.0.0': '127.0.0.1', '[::]': '[::1]' };

/** Fetches the running daemon's metrics from its configured `metrics.listen` address. */
export function readMetrics(running: ConfigListing, { timeoutMs, maxBytes }: Limits): Promise<Output> {
  const listen = running.values.find(({ path }) => path.join('.') === 'metrics.listen')?.value;
  if (listen === undefined) {
    const message = 'metrics are disabled: [metrics] listen is not set';
    return Promise.reject(new LbdError('bundle.no-metrics', message));
  }
  const url = new URL(`http://${listen}/metrics`);
  url.hostname = LOOPBACK_BY_WILDCARD[url.hostname] ?? url.hostname;
  return boundedRequest(url, { timeoutMs, maxBytes }).then(
    ({ text }) => ({ text }),
    (error: Error) => {
      const reason = error instanceof HttpTimeoutError ? 'The operation was aborted' : error.message;
      throw new LbdError('bundle.no-metrics', `${url.host} is unreachable: ${reason}`);
    },
  );
}
