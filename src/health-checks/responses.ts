/** Turns responses and errors into health check results. Each reason says what lbd sent and what it received. Pure. */

import { errorText } from '../lib/errors.ts';
import type { CheckResult } from './check-state.ts';

export const PASSED: CheckResult = { outcome: 'good', reason: undefined };

export type CheckResponse = {
  /** The request, as text for messages, such as `GET /readyz at 127.0.0.1:6443`. */
  readonly request: string;
  readonly status: number;
  readonly body: string;
};

/** Matches a failed item such as `[-]etcd` in an API server's response. Messages quote nothing else, as a body may echo credentials. */
const FAILED_CHECK_PATTERN = /^\[-\][\w./-]{1,80}/gm;
const MAX_FAILED_CHECKS = 5;
/** The line in an API server's `/readyz` response during its shutdown delay, while it still serves requests. */
const SHUTDOWN_MARKER = '[-]shutdown';

/** Turns an HTTP response into a check result. A 403 fails, as from a starting API server. `resultOfUnauthorized()` handles 401. */
export function resultOfResponse({ request, status, body }: CheckResponse): CheckResult {
  if (status >= 200 && status < 400) return PASSED;
  const failedChecks = body.match(FAILED_CHECK_PATTERN) ?? [];
  const shownChecks =
    failedChecks.length > MAX_FAILED_CHECKS
      ? [...failedChecks.slice(0, MAX_FAILED_CHECKS), '…']
      : failedChecks;
  return {
    outcome: body.includes(SHUTDOWN_MARKER) ? 'ending' : 'bad',
    reason: `${request} returned ${status}${shownChecks.length === 0 ? '' : ` with ${shownChecks.join(', ')}`}`,
  };
}

/**
 * The result for a 401 that lbd cannot avoid; `cause` says why. The check passes, although it shows only that the server runs. k3s
 * and RKE2 return 401 without credentials, and lbd can get credentials only once the VIP exists.
 */
export function resultOfUnauthorized({ request }: CheckResponse, cause: string): CheckResult {
  return { ...PASSED, weakness: `${request} returned 401, and ${cause}` };
}

/** Turns a failed `request` into a check result. If several IPs were tried, the reason lists each one's error. */
export function resultOfError(request: string, error: unknown): CheckResult {
  const errors: readonly NodeJS.ErrnoException[] = error instanceof AggregateError ? error.errors : [error];
  const [first] = errors;
  if (first?.syscall !== 'connect')
    return { outcome: 'bad', reason: `${request} failed: ${errorText(error)}` };
  return {
    outcome: first.code === 'ECONNREFUSED' ? 'ending' : 'bad',
    reason: errors.map(connectText).join(', '),
  };
}

function connectText({
  code,
  address = '',
  port = 0,
}: {
  code?: string | undefined;
  address?: string;
  port?: number;
}): string {
  const outcome = code === 'ECONNREFUSED' ? 'was refused' : `failed with ${code}`;
  return `connection to ${endpointText(address, port)} ${outcome}`;
}

export function endpointText(host: string, port: number): string {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`;
}
