import { type Agent, request as httpRequest, type IncomingMessage } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { connect, type LookupFunction, type Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { CheckConfig } from '../../config/types.ts';
import { errorText } from '../../lib/errors.ts';
import { fail, type Result } from '../../lib/result.ts';
import type { CheckResult } from '../check-state.ts';
import {
  type CheckResponse,
  endpointText,
  PASSED,
  resultOfError,
  resultOfResponse,
  resultOfUnauthorized,
} from '../responses.ts';

/** How long to wait for lbd's Kubernetes credentials, because a kubeconfig exec plugin may hang. */
const CREDENTIALS_TIMEOUT_MS = 1_000;
const MAX_BODY_BYTES = 64 * 1_024;
const HEADERS = { accept: '*/*', 'user-agent': 'lbd' };

/** lbd's Kubernetes credentials for a health check. The HTTPS agent connects only to an API server of the same cluster. */
export type ApiCredentials = {
  readonly headers: Readonly<Record<string, string | string[]>>;
  readonly agent: Agent;
};
/** Returns lbd's credentials, or why it has none. */
export type GetCredentials = () => Promise<Result<ApiCredentials, string>>;

export type AttemptOptions = {
  readonly check: CheckConfig;
  /** The HTTP or HTTPS agent for requests without credentials; undefined for a TCP check. */
  readonly agent: Agent | undefined;
  /** Provides the credentials for a second request after a 401. */
  readonly getCredentials: GetCredentials;
  readonly deadlineMs: number;
  /** Receives the socket when the server responds to a request without credentials. It may stay open after the attempt. */
  readonly onResponding: (socket: Socket) => void;
};

/** One run of a health check, from connecting to the end of the response body. Its deadline is fixed, however slowly data arrives. */
export class Attempt {
  readonly #options: AttemptOptions;
  readonly #result = Promise.withResolvers<CheckResult>();
  readonly #deadlineTimer: NodeJS.Timeout;
  #isFinished = false;
  #activeRequest: { destroy(): void } | undefined;
  #socket: Socket | undefined;
  #hasCredentials = false;
  /** How far the attempt got, for the timeout message. */
  #progressText = 'got no connection';

  constructor(options: AttemptOptions) {
    this.#options = options;
    const { check, deadlineMs } = options;
    this.#deadlineTimer = setTimeout(() => this.#abort(`within ${deadlineMs / 1_000} s`), deadlineMs);
    (check.scheme === 'tcp' ? this.#checkTcp() : this.#checkHttp()).then(
      (result) => this.#finish(result),
      (error: unknown) => this.#finish(resultOfError(this.#requestText, error)),
    );
  }

  /** The result of this run of the health check. The promise never rejects. */
  get result(): Promise<CheckResult> {
    return this.#result.promise;
  }

  cancel(): void {
    this.#abort('before lbd cancelled it');
  }

  #abort(when: string): void {
    this.#finish({ outcome: 'bad', reason: `${this.#requestText} ${this.#progressText} ${when}` });
  }

  /** Ends the attempt and closes any request in progress. Only the first call sets the result. */
  #finish(result: CheckResult): void {
    this.#isFinished = true;
    clearTimeout(this.#deadlineTimer);
    this.#result.resolve(result);
    this.#activeRequest?.destroy();
    this.#activeRequest = undefined;
  }

  get #requestText(): string {
    const { scheme, host = 'localhost', port, path } = this.#options.check;
    const server = endpointText(this.#socket?.remoteAddress ?? host, port);
    if (scheme === 'tcp') return `TCP connect to ${server}`;
    return `GET ${path} at ${server}${this.#hasCredentials ? " with lbd's credentials" : ''}`;
  }

  get #target() {
    const { host = 'localhost', port } = this.#options.check;
    return { host, port, lookup: lookupLoopback };
  }

  #checkTcp(): Promise<CheckResult> {
    return new Promise((resolve, reject) => {
      const socket = connect(this.#target);
      this.#activeRequest = socket;
      socket.on('error', reject).on('connect', () => {
        this.#activeRequest = undefined;
        // Discard what the server sends.
        this.#options.onResponding(socket.resume());
        resolve(PASSED);
      });
    });
  }

  async #checkHttp(): Promise<CheckResult> {
    const { check, agent } = this.#options;
    const anonymous = await this.#get(agent, {});
    if (anonymous.status !== 401) return resultOfResponse(anonymous);
    if (check.scheme !== 'https')
      return resultOfUnauthorized(anonymous, 'lbd sends credentials only over HTTPS');
    this.#progressText = 'returned 401, and lbd got no credentials';
    const identity = await this.#loadCredentials();
    if (!identity.ok)
      return resultOfUnauthorized(anonymous, `lbd has no credentials to send: ${identity.error}`);
    if (this.#isFinished) return this.result;
    this.#hasCredentials = true;
    try {
      const response = await this.#get(identity.value.agent, identity.value.headers);
      if (response.status !== 401) return resultOfResponse(response);
      return resultOfUnauthorized(anonymous, "did so again with lbd's credentials");
    } catch (error) {
      if (!(this.#socket instanceof TLSSocket && this.#socket.authorizationError)) throw error;
      const cause = `lbd sent no credentials, because the server's certificate failed verification: ${errorText(error)}`;
      return resultOfUnauthorized(anonymous, cause);
    }
  }

  async #loadCredentials(): ReturnType<GetCredentials> {
    const timeout = Promise.withResolvers<Result<ApiCredentials, string>>();
    const reason = `the kubeconfig provided none within ${CREDENTIALS_TIMEOUT_MS / 1_000} s`;
    const timer = setTimeout(() => timeout.resolve(fail(reason)), CREDENTIALS_TIMEOUT_MS).unref();
    return await Promise.race([this.#options.getCredentials(), timeout.promise]).finally(() =>
      clearTimeout(timer),
    );
  }

  async #get(agent: Agent | undefined, headers: ApiCredentials['headers']): Promise<CheckResponse> {
    const response = await this.#send(agent, headers);
    const { statusCode: status = 0, socket } = response;
    const request = this.#requestText;
    this.#progressText = `returned ${status}, but its body did not end`;
    if (!this.#hasCredentials) this.#options.onResponding(socket);
    const body = await bodyOf(response).catch((cause: unknown) => {
      throw new Error(`the body of the ${status} response was truncated`, { cause });
    });
    this.#activeRequest = undefined;
    return { request, status, body };
  }

  #send(agent: Agent | undefined, headers: ApiCredentials['headers']): Promise<IncomingMessage> {
    const { scheme, path } = this.#options.check;
    const send = scheme === 'http' ? httpRequest : httpsRequest;
    return new Promise((resolve, reject) => {
      const request = send({ ...this.#target, path, agent, headers: { ...HEADERS, ...headers } });
      this.#activeRequest = request;
      this.#socket = undefined;
      this.#progressText = 'got no response';
      request.on('socket', (socket) => {
        this.#socket = socket;
      });
      request.on('information', ({ statusCode }) => {
        this.#progressText = `returned ${statusCode}, but no final response`;
      });
      request.on('upgrade', ({ statusCode }, socket) => {
        this.#finish({ outcome: 'bad', reason: `${this.#requestText} returned ${statusCode}` });
        socket.destroy();
      });
      request.on('response', resolve).on('error', reject).end();
    });
  }
}

async function bodyOf(response: IncomingMessage): Promise<string> {
  let body = '';
  for await (const text of response.setEncoding('utf8')) {
    body += text;
    if (body.length > MAX_BODY_BYTES) break;
  }
  return body;
}

/** A DNS lookup that resolves any name to the IPv4 and IPv6 loopback addresses, whatever /etc/hosts says. */
const lookupLoopback: LookupFunction = (_host, { all }, callback) => {
  if (all === true)
    callback(null, [
      { address: '127.0.0.1', family: 4 },
      { address: '::1', family: 6 },
    ]);
  else callback(null, '127.0.0.1', 4);
};
