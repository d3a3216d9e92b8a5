/** Renews the kubeconfig's ServiceAccount token. The new token is saved in the state directory, as the daemon cannot write to /etc. */

import { join } from 'node:path';
import { errorText } from '../../../lib/errors.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { exponentialBackoffMs } from '../../../lib/time.ts';
import { makeDirectory } from '../../../sys/files/directory.ts';
import { readStateFile, replaceStateFile } from '../../../sys/files/state-file.ts';
import {
  type AccountToken,
  grantedToken,
  isRenewalDue,
  parseAccountToken,
  type TokenStatus,
  tokenRequestBody,
  tokenRequestPath,
  tokenStatus,
} from '../../account-token.ts';
import { otherFailure } from '../../api-failure.ts';
import { type ApiClient, ApiError } from '../api-client.ts';
import type { Credentials } from './credentials.ts';

/** How often to check whether the token is due for renewal. One long timer would miss a step of the wall clock. */
const CHECK_INTERVAL_MS = 60_000;
const FIRST_RETRY_MS = 60_000;
const MAX_RETRY_MS = 3_600_000;
const MAX_FILE_BYTES = 64 * 1_024;

export type TokenRenewalOptions = {
  readonly client: ApiClient;
  readonly credentials: Credentials;
  readonly stateDirectory: string;
  readonly logger: Logger;
  /** Milliseconds since the epoch, because tokens expire by the wall clock. */
  readonly wallNow: () => number;
  readonly checkIntervalMs?: number;
};

/** Returns the renewed token that an earlier run saved, if any. Never throws. */
export function readRenewedToken(stateDirectory: string): string | undefined {
  try {
    const text = readStateFile(tokenPathIn(stateDirectory), MAX_FILE_BYTES).trim();
    return parseAccountToken(text) === undefined ? undefined : text;
  } catch {
    return undefined;
  }
}

function tokenPathIn(stateDirectory: string): string {
  return join(stateDirectory, 'token');
}

export class TokenRenewal {
  readonly #options: TokenRenewalOptions;
  #timer: NodeJS.Timeout | undefined;
  #pendingAttempt: Promise<void> | undefined;
  readonly #abortOnStop = new AbortController();
  #failures = 0;
  #backoffUntilMs = 0;
  /** A renewed token that is in use but not yet saved in the state directory. */
  #unsavedToken: string | undefined;
  #error: string | undefined;

  constructor(options: TokenRenewalOptions) {
    this.#options = options;
  }

  start(): void {
    this.#renewIfDue();
    this.#timer = setInterval(() => this.#renewIfDue(), this.#options.checkIntervalMs ?? CHECK_INTERVAL_MS);
    this.#timer.unref();
  }

  /** Aborts any renewal in progress, and resolves when it has ended. */
  async stop(): Promise<void> {
    clearInterval(this.#timer);
    this.#abortOnStop.abort();
    await this.#pendingAttempt;
  }

  /** Returns the token's expiry and renewal state. Undefined if the kubeconfig has no expiring token. */
  status(): TokenStatus | undefined {
    const token = this.#currentToken();
    return token && tokenStatus(token, this.#options.wallNow(), this.#error);
  }

  #currentToken(): AccountToken | undefined {
    const text = this.#options.credentials.accountToken();
    return text === undefined ? undefined : parseAccountToken(text);
  }

  #renewIfDue(): void {
    const now = this.#options.wallNow();
    // If the clock was set back, end the backoff instead of extending it.
    const isBackingOff = now < this.#backoffUntilMs && now >= this.#backoffUntilMs - MAX_RETRY_MS;
    const token = this.#currentToken();
    if (isBackingOff || this.#pendingAttempt !== undefined || token === undefined) return;
    if (isRenewalDue(token, now)) this.#startAttempt(() => this.#renew(token));
    else if (this.#unsavedToken !== undefined) this.#startAttempt(() => this.#saveToken());
    else this.#error = undefined;
  }

  #startAttempt(work: () => Promise<void>): void {
    this.#pendingAttempt = work()
      .then(
        () => this.#onSuccess(),
        (error) => this.#onFailure(error),
      )
      .finally(() => {
        this.#pendingAttempt = undefined;
      });
  }

  #onSuccess(): void {
    this.#failures = 0;
    this.#error = undefined;
    // Back off even after a success: with a very wrong clock, a new token looks old and would be renewed in a loop.
    this.#backoffUntilMs = this.#options.wallNow() + MAX_RETRY_MS;
  }

  #onFailure(error: unknown): void {
    if (this.#abortOnStop.signal.aborted) return;
    this.#failures += 1;
    this.#backoffUntilMs =
      this.#options.wallNow() + exponentialBackoffMs(this.#failures, FIRST_RETRY_MS, MAX_RETRY_MS);
    this.#error = errorText(error);
    this.#options.logger.problemsChanged();
  }

  async #renew(old: AccountToken): Promise<void> {
    const { client, credentials, logger } = this.#options;
    const granted = grantedToken(await this.#requestToken(client, old), old);
    if (granted === undefined) {
      const failure = otherFailure('protocol', 'the response contains no token for this ServiceAccount');
      throw new ApiError(failure, 'create', 'serviceaccounts/token');
    }
    credentials.renewed(granted.text);
    this.#unsavedToken = granted.text;
    await this.#saveToken();
    const expires = new Date(granted.token.expiresAtMs).toISOString();
    logger.info({ account: `${old.namespace}/${old.name}`, expires }, 'kube.token.renewed');
  }

  #requestToken(client: ApiClient, old: AccountToken): Promise<unknown> {
    return client.request({
      verb: 'create',
      resource: 'serviceaccounts/token',
      method: 'POST',
      path: tokenRequestPath(old),
      body: tokenRequestBody(old.expiresAtMs - old.issuedAtMs, old.boundTo),
      signal: this.#abortOnStop.signal,
    });
  }

  async #saveToken(): Promise<void> {
    const { stateDirectory } = this.#options;
    const path = tokenPathIn(stateDirectory);
    try {
      makeDirectory(stateDirectory, 0o750);
      await replaceStateFile(path, `${this.#unsavedToken}\n`);
      this.#unsavedToken = undefined;
    } catch (error) {
      throw new Error(`the renewed token is in use, but cannot be saved to ${path}`, { cause: error });
    }
  }
}
