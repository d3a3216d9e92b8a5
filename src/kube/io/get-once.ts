import { performance } from 'node:perf_hooks';
import { errorText, LbdError } from '../../lib/errors.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { type Instant, instant } from '../../lib/time.ts';
import { ApiClient, ApiError } from './api-client.ts';
import { Credentials } from './credentials/credentials.ts';

/** The kubeconfig for a single request: lbd's own, or an administrator's. */
export type KubeconfigAccess = Omit<ConstructorParameters<typeof Credentials>[0], 'logger' | 'now'>;

export type Target = { readonly resource: string; readonly path: string; readonly timeoutMs: number };

/** Reads one object without a watch. The value is undefined if it does not exist. Never rejects. */
export async function getOnce<T>(
  kubeconfig: KubeconfigAccess,
  target: Target,
  parse: (raw: unknown) => T,
): Promise<Result<T | undefined, string>> {
  let credentials: Credentials | undefined;
  try {
    credentials = new Credentials({ ...kubeconfig, logger: SILENT_LOGGER, now });
    return ok(
      parse(await new ApiClient(credentials, now).request({ verb: 'get', method: 'GET', ...target })),
    );
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return error instanceof ApiError && error.failure.status === 404 ? ok(undefined) : fail(errorText(error));
  } finally {
    credentials?.close();
  }
}

/** The clock for commands that send a few requests and exit. */
export function now(): Instant {
  return instant(performance.now());
}
