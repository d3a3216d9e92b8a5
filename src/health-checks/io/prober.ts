import { Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import type { Socket } from 'node:net';
import { createSecureContext, type SecureContext, TLSSocket } from 'node:tls';
import type { CheckConfig } from '../../config/types.ts';
import type { ServerCertificate } from '../certificate.ts';
import type { CheckResult } from '../check-state.ts';
import { Attempt, type GetCredentials } from './attempt.ts';

const ATTEMPT_TIMEOUT_MS = 10_000;
let tlsContext: SecureContext | undefined;

export type ProberOptions = {
  readonly check: CheckConfig;
  /** The interval between runs of the health check. Default: one second. */
  readonly everyMs?: () => number;
  /** The delay before the first run of the health check. */
  readonly delayMs?: number;
  /** A run of the health check fails after this long, and the next one uses a new connection. Default: 10 s. */
  readonly deadlineMs?: number;
  readonly onResult: (result: CheckResult) => void;
  /** Called when the server's certificate changes. */
  readonly onCertificate?: (certificate: ServerCertificate) => void;
  readonly getCredentials: GetCredentials;
};

/** Why a check runs. `open` or `closed`: it is due, and the connection is in that state. `just-closed`: the server just closed it. */
type Trigger = 'open' | 'closed' | 'just-closed';

/** Repeats a health check, one attempt at a time. Keeps the connection open, and rechecks at once when the server closes it. */
export class Prober {
  readonly #options: ProberOptions;
  readonly #agent: HttpAgent | undefined;
  #nextCheckTimer: NodeJS.Timeout | undefined;
  #attempt: Attempt | undefined;
  /** Whether a closed connection suggests that the server exited. Some servers close each connection after the response. */
  #closeSuggestsExit = true;
  /** The connection on which the server last responded, kept open to notice when the server exits. */
  #socket: Socket | undefined;
  #certFingerprint: string | undefined;
  #isClosed = false;

  constructor(options: ProberOptions) {
    this.#options = options;
    const { scheme } = options.check;
    const settings = { keepAlive: true, maxSockets: 1 };
    if (scheme === 'http') this.#agent = new HttpAgent(settings);
    // Do not verify the server's certificate: whatever listens on this port gets the VIP's clients anyway.
    if (scheme === 'https') {
      // All health checks share one TLS context, to save memory: each context holds all CA certificates.
      tlsContext ??= createSecureContext();
      this.#agent = new HttpsAgent({ ...settings, secureContext: tlsContext, rejectUnauthorized: false });
    }
    this.#nextCheckTimer = setTimeout(() => void this.#runAttempt('closed'), options.delayMs ?? 0);
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#nextCheckTimer);
    this.#attempt?.cancel();
    this.#socket?.destroy();
    this.#agent?.destroy();
  }

  async #runAttempt(trigger: Trigger): Promise<void> {
    const { check, getCredentials, deadlineMs = ATTEMPT_TIMEOUT_MS, everyMs, onResult } = this.#options;
    const startedAt = performance.now();
    const onResponding = (socket: Socket) => this.#watchSocket(socket);
    this.#attempt = new Attempt({ check, agent: this.#agent, getCredentials, deadlineMs, onResponding });
    const result = await this.#attempt.result;
    this.#attempt = undefined;
    if (this.#isClosed) return;
    // Note whether the server keeps connections open. If it closes each one, rechecking after every close would be a tight loop.
    if (trigger !== 'closed') this.#closeSuggestsExit = trigger === 'open';
    const delayMs = Math.max(0, startedAt + (everyMs?.() ?? 1_000) - performance.now());
    this.#nextCheckTimer = setTimeout(
      () => void this.#runAttempt(this.#socket?.destroyed === false ? 'open' : 'closed'),
      delayMs,
    );
    onResult(result);
  }

  /** Keeps this connection, and runs the health check again at once when the server closes it. */
  #watchSocket(socket: Socket): void {
    if (this.#socket === socket) return;
    this.#socket?.destroy();
    this.#socket = socket;
    // Read the certificate only once per connection: it cannot change, and reading it takes a third of a check's time.
    if (socket instanceof TLSSocket) this.#readCertificate(socket);
    socket.once('close', () => {
      if (
        this.#socket !== socket ||
        this.#isClosed ||
        this.#attempt !== undefined ||
        !this.#closeSuggestsExit
      )
        return;
      clearTimeout(this.#nextCheckTimer);
      this.#nextCheckTimer = setTimeout(() => void this.#runAttempt('just-closed'), 0);
    });
  }

  #readCertificate(socket: TLSSocket): void {
    const { fingerprint256, subjectaltname = '', valid_to } = socket.getPeerCertificate();
    // A resumed TLS session may have no certificate.
    if (fingerprint256 === undefined || fingerprint256 === this.#certFingerprint) return;
    this.#certFingerprint = fingerprint256;
    this.#options.onCertificate?.({ names: subjectaltname, validUntilMs: Date.parse(valid_to) });
  }
}

export function checkOnce(
  check: CheckConfig,
  getCredentials: GetCredentials,
): Promise<{ readonly result: CheckResult; readonly certificate: ServerCertificate | undefined }> {
  return new Promise((resolve) => {
    let certificate: ServerCertificate | undefined;
    const prober = new Prober({
      check,
      getCredentials,
      onCertificate: (received) => {
        certificate = received;
      },
      onResult: (result) => {
        prober.close();
        resolve({ result, certificate });
      },
    });
  });
}
