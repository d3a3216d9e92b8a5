/**
 * lbctl's client for the daemon's control socket. Every request throws an `LbdError` that tells the operator what to do: on a
 * timeout, a connection error or an incompatible response, or with the daemon's own message if it rejects the request.
 */

import type { ConfigListing } from '../config/types.ts';
import {
  type BgpDocument,
  type DrainStatus,
  type EventsDocument,
  type Explanation,
  type ForgetStatus,
  type MembersDocument,
  type PoolsDocument,
  type ReassignDocument,
  type ReloadDocument,
  STATUS_VERSION,
  type StatusDocument,
  type WireDocument,
} from '../daemon/types.ts';
import { errorText, LbdError } from '../lib/errors.ts';
import { RequestTimeout, request } from './control-request.ts';

const TIMEOUT_MS = 5_000;

const MAX_REFUSAL_CHARACTERS = 1_000;

const STATUS_HINT = 'see "systemctl status lbd"';

/** Fetches the status document without checking its version, so that `--json` can print it unchanged. */
export async function fetchStatus(socket: string, timeoutMs: number = TIMEOUT_MS): Promise<StatusAnswer> {
  const body = await ask(socket, 'GET', '/v1/status', timeoutMs);
  const answer = parseJson(body);
  if (!isStatusAnswer(answer)) {
    throw new LbdError('control.bad-answer', `the server on ${socket} is not lbd; ${STATUS_HINT}`, {
      fields: { socket },
    });
  }
  return answer;
}

/** Fetches the running configuration. */
export async function fetchConfig(socket: string, timeoutMs: number = TIMEOUT_MS): Promise<ConfigListing> {
  const answer = parseJson(await ask(socket, 'GET', '/v1/config', timeoutMs));
  if (isConfigListing(answer)) return answer;
  throw notOfThisVersion(socket);
}

/** Fetches the gossip members. Throws if gossip is off. */
export async function fetchMembers(socket: string): Promise<MembersDocument> {
  return askForDocument(socket, 'GET', '/v1/members', ({ election }) => isRecord(election));
}

/** Fetches the BGP peers and routes. Throws if BGP is not configured. */
export async function fetchBgp(socket: string): Promise<BgpDocument> {
  return askForDocument(socket, 'GET', '/v1/bgp', ({ routes }) => Array.isArray(routes));
}

/** Fetches all pools, or one pool with its addresses. Throws for an unknown name. */
export async function fetchPools(socket: string, name: string | undefined): Promise<PoolsDocument> {
  const path = name === undefined ? '/v1/pools' : `/v1/pools?name=${encodeURIComponent(name)}`;
  return askForDocument(socket, 'GET', path, ({ pools }) => Array.isArray(pools));
}

/** Fetches the explanation for a Service or VIP. Throws if the daemon does not know the subject. */
export async function fetchExplanation(
  socket: string,
  subject: string,
  client?: string,
): Promise<Explanation> {
  const from = client === undefined ? '' : `&from=${encodeURIComponent(client)}`;
  const path = `/v1/explain?subject=${encodeURIComponent(subject)}${from}`;
  return askForDocument(socket, 'GET', path, ({ addresses }) => Array.isArray(addresses));
}

/** Fetches the events whose ID is greater than `after`, optionally for one subject only. */
export async function fetchEvents(
  socket: string,
  after: number,
  subject: string | undefined,
): Promise<EventsDocument> {
  const about = subject === undefined ? '' : `&subject=${encodeURIComponent(subject)}`;
  return askForDocument(socket, 'GET', `/v1/events?after=${after}${about}`, ({ events }) =>
    Array.isArray(events),
  );
}

/** Makes the daemon send an ARP or NDP probe for `ip`, and returns the replies. Throws if the daemon cannot probe that IP. */
export async function fetchWire(socket: string, ip: string): Promise<WireDocument> {
  return askForDocument(socket, 'GET', `/v1/wire?address=${encodeURIComponent(ip)}`, ({ answers }) =>
    Array.isArray(answers),
  );
}

/** Fetches the progress of a drain. Throws if gossip is off. */
export async function fetchDrain(
  socket: string,
  counted: 'with connections' | 'addresses only',
): Promise<DrainStatus> {
  const query = counted === 'with connections' ? '?connections' : '';
  return asDrainStatus(socket, await ask(socket, 'GET', `/v1/drain${query}`, TIMEOUT_MS));
}

/** Starts a drain, undrain or rebalance, and resolves once it has begun. Throws if gossip is off. */
export async function command(socket: string, name: 'drain' | 'undrain' | 'rebalance'): Promise<DrainStatus> {
  return asDrainStatus(socket, await ask(socket, 'POST', `/v1/${name}`, TIMEOUT_MS));
}

/** Makes the daemon forget a removed host. Throws if it refuses. */
export async function forget(
  socket: string,
  subject: { address: string } | { host: string },
): Promise<ForgetStatus> {
  const path = `/v1/forget?${new URLSearchParams(subject)}`;
  return askForDocument(socket, 'POST', path, ({ ip, host }) => typeof (ip ?? host) === 'string');
}

/** Assigns new VIPs to Services. Throws if this host is not the allocator, or if a name is unknown. */
export async function reassign(socket: string, query: URLSearchParams): Promise<ReassignDocument> {
  return askForDocument(socket, 'POST', `/v1/reassign?${query}`, ({ services }) => Array.isArray(services));
}

/** Makes the daemon reload its configuration. An invalid configuration is reported in the response, not thrown. */
export async function reload(socket: string): Promise<ReloadDocument> {
  return askForDocument(socket, 'POST', '/v1/reload', ({ problems }) => Array.isArray(problems));
}

/** Requests a JSON document. Throws unless its version matches this lbctl and `hasContent` accepts it. */
async function askForDocument<Document>(
  socket: string,
  method: 'GET' | 'POST',
  path: string,
  hasContent: (answer: Readonly<Record<string, unknown>>) => boolean,
): Promise<Document> {
  const answer = parseJson(await ask(socket, method, path, TIMEOUT_MS));
  if (isRecord(answer) && answer['version'] === STATUS_VERSION && hasContent(answer))
    return answer as Document;
  throw notOfThisVersion(socket);
}

function asDrainStatus(socket: string, body: string): DrainStatus {
  const answer = parseJson(body);
  if (isRecord(answer) && typeof answer['done'] === 'boolean' && typeof answer['left'] === 'number')
    return answer as DrainStatus;
  throw notOfThisVersion(socket);
}

function notOfThisVersion(socket: string): LbdError {
  return new LbdError(
    'control.bad-answer',
    `the server on ${socket} is not a compatible lbd; ${STATUS_HINT}`,
    { fields: { socket } },
  );
}

function isRecord(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function isConfigListing(value: unknown): value is ConfigListing {
  if (typeof value !== 'object' || value === null || !('version' in value) || !('values' in value))
    return false;
  return value.version === 1 && Array.isArray(value.values);
}

/** A status document, possibly of a version that this lbctl does not know. */
export type StatusAnswer = { readonly version: number; readonly lbd: StatusDocument['lbd'] };

/** Returns the status document, or throws if this lbctl cannot render its version. */
export function asStatusDocument(answer: StatusAnswer): StatusDocument {
  if (answer.version !== STATUS_VERSION) {
    const message =
      `cannot show status version ${answer.version} of lbd ${answer.lbd.version}, expected version ${STATUS_VERSION}; ` +
      'use the lbctl of the same package, or --json';
    throw new LbdError('control.version', message, { fields: { version: answer.version } });
  }
  return answer as StatusDocument;
}

function isStatusAnswer(value: unknown): value is StatusAnswer {
  if (typeof value !== 'object' || value === null || !('version' in value) || !('lbd' in value)) return false;
  const { version, lbd } = value;
  return Number.isInteger(version) && typeof lbd === 'object' && lbd !== null && 'version' in lbd;
}

function parseJson(body: string): unknown {
  try {
    return JSON.parse(body);
  } catch {
    return undefined;
  }
}

async function ask(socket: string, method: 'GET' | 'POST', path: string, timeoutMs: number): Promise<string> {
  // Without a path, node:http would connect to port 80 of this host.
  if (socket === '')
    throw new LbdError('control.no-socket', '--socket: expected the path of a socket, got ""');
  const answer = await request(socket, method, path, timeoutMs).catch((thrown: unknown) => {
    throw explain(thrown, socket, thrown instanceof RequestTimeout ? timeoutMs : undefined);
  });
  const { status, body } = answer;
  if (status === 200) return body;
  throw refusal(status, path, body) ?? explain(httpError(status, body), socket);
}

function httpError(status: number, body: string): Error {
  return new Error(`HTTP ${status}: ${body.trim().slice(0, 200)}`);
}

/** Converts the daemon's rejection of a request into an error with its message. Returns undefined for any other response. */
function refusal(status: number, path: string, body: string): LbdError | undefined {
  if (status !== 400 && status !== 404 && status !== 409) return undefined;
  const answer = parseJson(body);
  const error = isRecord(answer) ? answer['error'] : undefined;
  if (typeof error !== 'string') return undefined;
  if (status === 404 && isRecord(answer) && 'paths' in answer) {
    const message = `the running lbd does not support ${path.split('?', 1)[0]}: its version differs from that of lbctl; run "systemctl restart lbd"`;
    return new LbdError('control.unknown-path', message, { fields: { path } });
  }
  return new LbdError('control.request-refused', error.slice(0, MAX_REFUSAL_CHARACTERS), {
    fields: { path },
  });
}

function explain(thrown: unknown, socket: string, timedOutMs?: number): LbdError {
  const [code, message] =
    timedOutMs !== undefined
      ? ['control.timeout', `lbd did not respond on ${socket} within ${timedOutMs / 1000} s; ${STATUS_HINT}`]
      : explainErrno((thrown as NodeJS.ErrnoException).code, thrown, socket);
  return new LbdError(code, message, { fields: { socket } });
}

function explainErrno(errno: string | undefined, thrown: unknown, socket: string): readonly [string, string] {
  switch (errno) {
    case 'ENOENT':
      return [
        'control.no-socket',
        `no socket ${socket}: lbd is not running here, or listens elsewhere; ${STATUS_HINT}`,
      ];
    case 'EACCES':
    case 'EPERM':
      return [
        'control.denied',
        `permission denied on ${socket}: run as root, or join the group lbctl: "usermod -aG lbctl USER"`,
      ];
    case 'ECONNREFUSED':
      return [
        'control.refused',
        `connection refused on ${socket}: lbd has exited and left its socket behind; ${STATUS_HINT}`,
      ];
    default:
      return ['control.failed', `cannot query lbd on ${socket}: ${errorText(thrown)}; ${STATUS_HINT}`];
  }
}
