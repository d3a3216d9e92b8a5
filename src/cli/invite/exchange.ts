/**
 * The protocol of `lbctl invite`: sends a payload (configuration and secrets) to a joining host, the guest. The invitation code is
 * the TLS 1.3 pre-shared key and authenticates both sides. Session keys are ephemeral, so a later leak of the code reveals nothing
 * (ADR 15).
 *
 *   guest: {"host":"edge-2"}    host: the payload    guest: {"received":true}      one line each
 *
 * A guest whose name is already in use receives NAME_TAKEN instead of the payload.
 */

import { once } from 'node:events';
import type { AddressInfo, Socket } from 'node:net';
import { connect, createServer, type Server, type TLSSocket } from 'node:tls';
import { errorText, LbdError } from '../../lib/errors.ts';
import { formatEndpoint, type Ip, parseIp } from '../../lib/ip.ts';
import { MAX_HANDSHAKES, PendingHandshakes } from './handshakes.ts';

/** The most data that `lbctl invite` sends to a joining host. A configuration with its drop-ins is normally a few kilobytes. */
export const MAX_PAYLOAD_BYTES = 4 << 20;

const PSK_IDENTITY = 'lbd-invite';
const NAME_TAKEN = '{"refused":"name"}';
const MAX_GUEST_LINE_BYTES = 4 << 10;
const MAX_NAME_LENGTH = 253;
/** The timeout for one joining host's connection. It allows for several API server requests of up to 5 s, to create its kubeconfig. */
const TRANSFER_TIMEOUT_MS = 30_000;
const HANDSHAKE_TIMEOUT_MS = 10_000;
const MAX_OPEN_TRANSFERS = 16;

export type Guest = { readonly name: string; readonly address: string };

export type InvitationOptions = {
  readonly ip: Ip;
  readonly port: number;
  readonly code: string;
  readonly ownName: string;
  readonly maxGuests: number;
  readonly validMs: number;
  readonly payloadFor: (guest: Guest) => Promise<string>;
  /** Called for each joining host that was sent the configuration. `hasJoined`: it confirmed that it installed the files. */
  readonly onGuest: (guest: Guest, hasJoined: boolean) => void;
  /** Called when a connection fails before the configuration was sent. Other connections continue. */
  readonly onFailure: (address: string, problem: string) => void;
  readonly timeoutMs?: number;
  readonly handshakeTimeoutMs?: number;
};

type Outcome = { readonly servedCount: number; readonly joinedCount: number };

/** The server of `lbctl invite`: sends the configuration and secrets over TLS to joining hosts (guests) that know the code. */
export class Invitation {
  readonly #options: InvitationOptions;
  readonly #server: Server;
  readonly #handshakes: PendingHandshakes;
  readonly #allServed = Promise.withResolvers<void>();
  /** The names of this host and of the guests that have joined or are joining. */
  readonly #usedHostNames: Set<string>;
  /** The number of joining hosts accepted so far, including those whose transfer is still running. */
  #acceptedCount = 0;
  #servedCount = 0;
  #joinedCount = 0;
  #isCodeExpired = false;

  private constructor(options: InvitationOptions) {
    this.#options = options;
    this.#usedHostNames = new Set([options.ownName]);
    this.#handshakes = new PendingHandshakes(options.handshakeTimeoutMs ?? HANDSHAKE_TIMEOUT_MS);
    const psk = Buffer.from(options.code);
    this.#server = createServer(
      { minVersion: 'TLSv1.3', pskCallback: (_socket, identity) => (identity === PSK_IDENTITY ? psk : null) },
      (socket) => void this.#serveGuest(socket),
    );
    this.#server.maxConnections = MAX_HANDSHAKES + MAX_OPEN_TRANSFERS;
    this.#server.on('connection', (socket: Socket) => this.#handshakes.begin(socket));
    this.#server.on('tlsClientError', (error, socket) => {
      if (isWrongCode(error)) options.onFailure(socket.remoteAddress ?? 'unknown address', 'wrong code');
    });
  }

  /** Starts listening. Throws `LbdError` if the port is unavailable. */
  static async open(options: InvitationOptions): Promise<Invitation> {
    const invitation = new Invitation(options);
    const { ip, port } = options;
    try {
      invitation.#server.listen(port, ip);
      await once(invitation.#server, 'listening');
      return invitation;
    } catch (error) {
      const message = `cannot listen on ${formatEndpoint(ip, port)}: ${errorText(error)}; use --port to choose another port`;
      throw new LbdError('invite.port', message, { cause: error });
    }
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  /** Resolves once all invited hosts have the configuration or the code has expired. Waits for transfers in progress. */
  async finish(): Promise<Outcome> {
    const timer = setTimeout(() => {
      this.#isCodeExpired = true;
      this.#finishIfDone();
    }, this.#options.validMs);
    await this.#allServed.promise;
    clearTimeout(timer);
    this.#server.close();
    this.#handshakes.close();
    return { servedCount: this.#servedCount, joinedCount: this.#joinedCount };
  }

  #finishIfDone(): void {
    const expectedCount = this.#isCodeExpired ? this.#acceptedCount : this.#options.maxGuests;
    if (this.#servedCount === expectedCount) this.#allServed.resolve();
  }

  async #serveGuest(socket: TLSSocket): Promise<void> {
    const { timeoutMs = TRANSFER_TIMEOUT_MS, onGuest, onFailure } = this.#options;
    const address = socket.remoteAddress ?? '';
    this.#handshakes.complete(socket);
    try {
      await withTimeout(socket, timeoutMs, async () => {
        const lines = linesOf(socket, MAX_GUEST_LINE_BYTES);
        const guest = { name: parseGuestName(await nextLine(lines)), address };
        if (this.#usedHostNames.has(guest.name)) {
          socket.end(`${NAME_TAKEN}\n`);
          throw new Error(`another host is already named ${guest.name}`);
        }
        socket.write(`${await this.#acceptGuest(guest)}\n`);
        // Wait for the joining host to confirm. A host that does not confirm may still have the secrets, so it counts against the limit.
        const hasJoined = await nextLine(lines).then(
          () => true,
          () => false,
        );
        this.#servedCount += 1;
        if (hasJoined) {
          this.#joinedCount += 1;
          socket.end();
        } else this.#usedHostNames.delete(guest.name);
        onGuest(guest, hasJoined);
      });
    } catch (error) {
      onFailure(address, errorText(error));
    }
    this.#finishIfDone();
  }

  /** Counts a joining host against `maxGuests` and resolves with the data to send it. Undoes the count if building the data fails. */
  async #acceptGuest(guest: Guest): Promise<string> {
    const { maxGuests, payloadFor } = this.#options;
    if (this.#isCodeExpired) throw new Error(`${guest.name} connected after the code expired`);
    if (this.#acceptedCount === maxGuests) throw new Error(`${guest.name} was rejected: the code is used up`);
    this.#acceptedCount += 1;
    this.#usedHostNames.add(guest.name);
    try {
      return await payloadFor(guest);
    } catch (error) {
      this.#acceptedCount -= 1;
      this.#usedHostNames.delete(guest.name);
      throw error;
    }
  }
}

export type GuestOptions = {
  readonly host: string;
  readonly port: number;
  readonly code: string;
  readonly ownName: string;
};

/**
 * The client of `lbctl invite`: receives the configuration, passes it to `apply`, then confirms it. Rethrows errors of `apply`; any
 * other failure is an `LbdError`. After `invite.wrong-code`, the caller may retry with another code.
 */
export async function acceptInvitation<Value>(
  { host, port, code, ownName }: GuestOptions,
  apply: (payload: string) => Promise<Value>,
): Promise<Value> {
  const endpoint = formatEndpoint(host as Ip, port);
  const socket = connect({
    host,
    port,
    minVersion: 'TLSv1.3',
    pskCallback: () => ({ psk: Buffer.from(code), identity: PSK_IDENTITY }),
    // Reject a server that presents a certificate: only the invitation code, as the pre-shared key, authenticates the server.
    checkServerIdentity: () => new Error('the server presented a certificate instead of the code'),
    // TLS does not allow an IP as the server name.
    ...(parseIp(host) === undefined ? { servername: host } : {}),
  });
  try {
    return await withTimeout(socket, TRANSFER_TIMEOUT_MS, async () => {
      await once(socket, 'secureConnect');
      socket.write(`${JSON.stringify({ host: ownName })}\n`);
      const payload = await nextLine(linesOf(socket, MAX_PAYLOAD_BYTES));
      if (payload === NAME_TAKEN) throw duplicateNameError(ownName);
      const value = await apply(payload);
      socket.end(`${JSON.stringify({ received: true })}\n`);
      await once(socket, 'close');
      return value;
    });
  } catch (error) {
    throw toJoinError(error, endpoint);
  }
}

/** The error for a duplicate host name, which is common among cloned machines. lbd identifies hosts by name. */
export function duplicateNameError(name: string): LbdError {
  const remedy = 'rename this host with "hostnamectl hostname NAME", or under [host] in /etc/lbd.toml';
  return new LbdError('invite.same-name', `another host is already named ${name}; ${remedy}`);
}

function toJoinError(error: unknown, endpoint: string): LbdError {
  if (error instanceof LbdError) return error;
  const { code = '' } = error as NodeJS.ErrnoException;
  if (isWrongCode(error)) return new LbdError('invite.wrong-code', `${endpoint} rejected the code`);
  let hint = `${errorText(error)}; is "lbctl invite" running there? It also shows how to open the port in a firewall`;
  if (code === 'ECONNREFUSED') hint = 'connection refused: run "lbctl invite" on that host';
  if (error instanceof ConnectionClosed)
    hint = `${error.message}; see the output of "lbctl invite" on that host`;
  return new LbdError('invite.failed', `cannot join ${endpoint}: ${hint}`, { cause: error });
}

/** True if the TLS handshake failed because of a wrong invitation code (RFC 8446 4.2.11.2). Works on the server and the client. */
function isWrongCode(error: unknown): boolean {
  const { code = '' } = error as NodeJS.ErrnoException;
  return code === 'ERR_SSL_BINDER_DOES_NOT_VERIFY' || code === 'ERR_SSL_TLSV1_ALERT_DECRYPT_ERROR';
}

/** Runs `work`, and closes the connection when it finishes or times out. */
async function withTimeout<Value>(
  socket: TLSSocket,
  timeoutMs: number,
  work: () => Promise<Value>,
): Promise<Value> {
  const timeoutError = new Error(`no response within ${timeoutMs / 1_000} s`);
  const timer = setTimeout(() => socket.destroy(timeoutError), timeoutMs);
  // Ignore the `error` event, which would crash the process without a listener. The pending read or write rejects anyway.
  socket.on('error', () => {});
  try {
    return await work();
  } finally {
    clearTimeout(timer);
    if (!socket.writableEnded) socket.destroy();
  }
}

async function* linesOf(socket: TLSSocket, maxBytes: number): AsyncGenerator<string> {
  let parts: Buffer[] = [];
  let length = 0;
  for await (const chunk of socket as AsyncIterable<Buffer>) {
    let rest = chunk;
    for (let end = rest.indexOf('\n'); end >= 0; end = rest.indexOf('\n')) {
      yield Buffer.concat([...parts, rest.subarray(0, end)]).toString();
      rest = rest.subarray(end + 1);
      [parts, length] = [[], 0];
    }
    parts.push(rest);
    length += rest.length;
    if (length > maxBytes) throw new Error(`expected a line of at most ${maxBytes} bytes, got more`);
  }
}

async function nextLine(lines: AsyncGenerator<string>): Promise<string> {
  const next = await lines.next();
  if (next.done === true) throw new ConnectionClosed('the connection was closed early');
  return next.value;
}

class ConnectionClosed extends Error {}

function parseGuestName(line: string): string {
  const { host } = JSON.parse(line) as { readonly host?: unknown };
  if (typeof host === 'string' && host.length > 0 && host.length <= MAX_NAME_LENGTH) return host;
  throw new Error('expected the name of a host');
}
