import { Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import type { Socket } from 'node:net';
import { createSecureContext, type SecureContext, TLSSocket } from 'node:tls';
import type { CheckConfig } from '../../config/types.ts';
import type { ServerCertificate } from '../certificate.ts';
import type { CheckAnswer } from '../check-state.ts';
import { Attempt, type Identify } from './attempt.ts';

const DEADLINE_MS = 10_000;
let context: SecureContext | undefined;

export type ProberOptions = {
  readonly check: CheckConfig;
  /** The interval between attempts. Default: one second. */
  readonly everyMs?: () => number;
  /** The delay before the first attempt. */
  readonly delayMs?: number;
  /** An attempt fails after this long, and the next one uses a new connection. Default: 10 s. */
  readonly deadlineMs?: number;
  /** Called once for each attempt. */
  readonly onAnswer: (answer: CheckAnswer) => void;
  /** Called when the server's certificate changes. */
  readonly onCertificate?: (certificate: ServerCertificate) => void;
  readonly identify: Identify;
};

/** What triggered an attempt: the interval, with the last connection `open` or `closed`; or the server closing the connection. */
type Why = 'open' | 'closed' | 'just-closed';

/** Repeats a health check, one attempt at a time. It keeps a connection open, and checks again at once when an exiting server closes it. */
export class Prober {
  readonly #options: ProberOptions;
  readonly #agent: HttpAgent | undefined;
  #timer: NodeJS.Timeout | undefined;
  #attempt: Attempt | undefined;
  /** Whether a closed connection suggests that the server exited. Some servers close each connection after the response. */
  #isCloseNews = true;
  /** The connection of the last response. */
  #socket: Socket | undefined;
  #fingerprint: string | undefined;
  #isClosed = false;

  constructor(options: ProberOptions) {
    this.#options = options;
    const { scheme } = options.check;
    const settings = { keepAlive: true, maxSockets: 1 };
    if (scheme === 'http') this.#agent = new HttpAgent(settings);
    // Do not verify the certificate: whatever listens on this port gets the clients anyway.
    if (scheme === 'https') {
      // All checks share one TLS context, because it holds all CA certificates.
      context ??= createSecureContext();
      this.#agent = new HttpsAgent({ ...settings, secureContext: context, rejectUnauthorized: false });
    }
    this.#timer = setTimeout(() => void this.#ask('closed'), options.delayMs ?? 0);
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    this.#attempt?.cancel();
    this.#socket?.destroy();
    this.#agent?.destroy();
  }

  async #ask(why: Why): Promise<void> {
    const { check, identify, deadlineMs = DEADLINE_MS, everyMs, onAnswer } = this.#options;
    const askedAt = performance.now();
    const onResponding = (socket: Socket) => this.#watch(socket);
    this.#attempt = new Attempt({ check, agent: this.#agent, identify, deadlineMs, onResponding });
    const answer = await this.#attempt.verdict;
    this.#attempt = undefined;
    if (this.#isClosed) return;
    // Do this for failures too: a failing server that closes each connection must not be checked in a tight loop.
    if (why !== 'closed') this.#isCloseNews = why === 'open';
    const pauseMs = Math.max(0, askedAt + (everyMs?.() ?? 1_000) - performance.now());
    this.#timer = setTimeout(
      () => void this.#ask(this.#socket?.destroyed === false ? 'open' : 'closed'),
      pauseMs,
    );
    onAnswer(answer);
  }

  /** Checks again at once when the server closes this connection. */
  #watch(socket: Socket): void {
    if (this.#socket === socket) return;
    this.#socket?.destroy();
    this.#socket = socket;
    // Read the certificate only once per connection: it cannot change, and reading it takes a third of a check's time.
    if (socket instanceof TLSSocket) this.#noteCertificate(socket);
    socket.once('close', () => {
      if (this.#socket !== socket || this.#isClosed || this.#attempt !== undefined || !this.#isCloseNews)
        return;
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => void this.#ask('just-closed'), 0);
    });
  }

  #noteCertificate(socket: TLSSocket): void {
    const { fingerprint256, subjectaltname = '', valid_to } = socket.getPeerCertificate();
    // A resumed TLS session may have no certificate.
    if (fingerprint256 === undefined || fingerprint256 === this.#fingerprint) return;
    this.#fingerprint = fingerprint256;
    this.#options.onCertificate?.({ names: subjectaltname, validUntilMs: Date.parse(valid_to) });
  }
}

/** Runs a check once. */
export function askOnce(
  check: CheckConfig,
  identify: Identify,
): Promise<{ readonly answer: CheckAnswer; readonly certificate: ServerCertificate | undefined }> {
  return new Promise((resolve) => {
    let certificate: ServerCertificate | undefined;
    const prober = new Prober({
      check,
      identify,
      onCertificate: (found) => {
        certificate = found;
      },
      onAnswer: (answer) => {
        prober.close();
        resolve({ answer, certificate });
      },
    });
  });
}
