/**
 * lbctl's client for the daemon's control socket. A request that times out, cannot connect, gets an incompatible response or is
 * rejected by the daemon throws an `LbdError`, whose message says what the operator should do.
 */

import type { ConfigListing } from '../config/types.ts';
import type { RebalanceDocument } from '../daemon/messages/rebalance-document.ts';
import {
  type BgpDocument,
  type DrainStatus,
  type EventsDocument,
  type Explanation,
  type ForgetStatus,
  type MembersDocument,
  type PoolsDocument,
  type ProbeDocument,
  type ReadinessDocument,
  type ReassignDocument,
  type ReloadDocument,
  STATUS_VERSION,
  type StatusDocument,
  type WireDocument,
} from '../daemon/types.ts';
import { errorText, LbdError } from '../lib/errors.ts';
import { IS_FROM_NPM } from '../lib/version.ts';
import { boundedRequest, HttpTimeoutError } from '../sys/http-request.ts';

const REQUEST_TIMEOUT_MS = 5_000;
/** For commands and their progress. lbd carries a command out even after lbctl has given up, so lbctl waits for a slow host. */
const COMMAND_TIMEOUT_MS = 60_000;

/** The status for 10,000 Services is about 5 MB. */
const MAX_RESPONSE_BYTES = 64 << 20;
const MAX_ERROR_LENGTH = 1_000;

export const STATUS_HINT = 'see "systemctl status lbd"';
const START_HINT = IS_FROM_NPM ? 'start it with "lbd run --foreground"' : STATUS_HINT;

/** Fetches the status document without checking its version, so that `--json` can print it unchanged. */
export async function fetchStatus(
  socket: string,
  timeoutMs: number = REQUEST_TIMEOUT_MS,
): Promise<AnyVersionStatus> {
  const body = await send(socket, 'GET', '/v1/status', timeoutMs);
  const response = parseJson(body);
  if (!isAnyVersionStatus(response)) {
    throw new LbdError('control.bad-answer', `the server on ${socket} is not lbd; ${STATUS_HINT}`, {
      fields: { socket },
    });
  }
  return response;
}

export async function fetchConfig(
  socket: string,
  timeoutMs: number = REQUEST_TIMEOUT_MS,
): Promise<ConfigListing> {
  const response = parseJson(await send(socket, 'GET', '/v1/config', timeoutMs));
  if (isConfigListing(response)) return response;
  throw incompatibleServerError(socket);
}

export async function fetchReadiness(socket: string): Promise<ReadinessDocument> {
  return requestDocument(socket, 'GET', '/v1/ready', ({ reasons }) => Array.isArray(reasons));
}

/** Fetches the gossip members. Throws if gossip is off. */
export async function fetchMembers(socket: string): Promise<MembersDocument> {
  return requestDocument(socket, 'GET', '/v1/members', ({ election }) => isRecord(election));
}

/** Fetches the BGP peers and routes. Throws if BGP is not configured. */
export async function fetchBgp(socket: string): Promise<BgpDocument> {
  return requestDocument(socket, 'GET', '/v1/bgp', ({ routes }) => Array.isArray(routes));
}

/** Fetches all pools, or one pool with its addresses. Throws for an unknown name. */
export async function fetchPools(socket: string, name: string | undefined): Promise<PoolsDocument> {
  const path = name === undefined ? '/v1/pools' : `/v1/pools?name=${encodeURIComponent(name)}`;
  return requestDocument(socket, 'GET', path, ({ pools }) => Array.isArray(pools));
}

/** Fetches the data for `lbctl explain`: why a Service or VIP is in its current state. Throws for an unknown Service or VIP. */
export async function fetchExplanation(
  socket: string,
  subject: string,
  client?: string,
): Promise<Explanation> {
  const clientQuery = client === undefined ? '' : `&from=${encodeURIComponent(client)}`;
  const path = `/v1/explain?subject=${encodeURIComponent(subject)}${clientQuery}`;
  return requestDocument(socket, 'GET', path, ({ addresses }) => Array.isArray(addresses));
}

/** Fetches the daemon's log events whose ID is greater than `after`, optionally only those about one VIP, Service or host. */
export async function fetchEvents(
  socket: string,
  after: number,
  subject: string | undefined,
): Promise<EventsDocument> {
  const subjectQuery = subject === undefined ? '' : `&subject=${encodeURIComponent(subject)}`;
  return requestDocument(socket, 'GET', `/v1/events?after=${after}${subjectQuery}`, ({ events }) =>
    Array.isArray(events),
  );
}

/** Makes the daemon send an ARP or NDP probe for `ip`, and returns the replies. Throws if the daemon cannot probe that IP. */
export async function fetchProbeReplies(socket: string, ip: string): Promise<WireDocument> {
  return requestDocument(socket, 'GET', `/v1/wire?address=${encodeURIComponent(ip)}`, ({ answers }) =>
    Array.isArray(answers),
  );
}

/** Makes the daemon probe a VIP's TCP ports through each eligible host. Throws if it cannot. */
export async function fetchProbes(socket: string, ip: string, service = ''): Promise<ProbeDocument> {
  const path = `/v1/probe?${new URLSearchParams({ address: ip, service })}`;
  return requestDocument(socket, 'GET', path, ({ ports }) => Array.isArray(ports), COMMAND_TIMEOUT_MS);
}

/** Fetches the progress of a drain. Throws if gossip is off. */
export async function fetchDrain(
  socket: string,
  detail: 'with connections' | 'addresses only',
): Promise<DrainStatus> {
  const query = detail === 'with connections' ? '?connections' : '';
  return asDrainStatus(socket, await send(socket, 'GET', `/v1/drain${query}`, COMMAND_TIMEOUT_MS));
}

/** Starts a drain or undrain, and resolves once it has begun. */
export async function startCommand(socket: string, name: 'drain' | 'undrain'): Promise<DrainStatus> {
  return asDrainStatus(socket, await send(socket, 'POST', `/v1/${name}`, COMMAND_TIMEOUT_MS));
}

/** Rebalances the cluster, and resolves with the result. Throws if gossip is off. */
export function requestRebalance(socket: string): Promise<RebalanceDocument> {
  return requestDocument(socket, 'POST', '/v1/rebalance', ({ moved }) => Array.isArray(moved));
}

/** Makes the daemon forget a host that was removed from the cluster, and release its IPs. Throws if the daemon refuses. */
export async function requestForget(
  socket: string,
  subject: { address: string } | { host: string },
): Promise<ForgetStatus> {
  const path = `/v1/forget?${new URLSearchParams(subject)}`;
  return requestDocument(socket, 'POST', path, ({ ip, host }) => typeof (ip ?? host) === 'string');
}

/** Asks the daemon to give Services new VIPs. Throws if the allocator cannot be asked, or if a name is unknown. */
export async function requestReassign(socket: string, query: URLSearchParams): Promise<ReassignDocument> {
  return requestDocument(socket, 'POST', `/v1/reassign?${query}`, ({ services }) => Array.isArray(services));
}

/** Makes the daemon reload its configuration. An invalid configuration is reported in the response, not thrown. */
export async function requestReload(socket: string): Promise<ReloadDocument> {
  return requestDocument(socket, 'POST', '/v1/reload', ({ problems }) => Array.isArray(problems));
}

/** Requests a JSON document. Throws unless its version matches this lbctl and `hasContent` accepts it. */
async function requestDocument<Document>(
  socket: string,
  method: 'GET' | 'POST',
  path: string,
  hasContent: (response: Readonly<Record<string, unknown>>) => boolean,
  timeoutMs = method === 'POST' ? COMMAND_TIMEOUT_MS : REQUEST_TIMEOUT_MS,
): Promise<Document> {
  const response = parseJson(await send(socket, method, path, timeoutMs));
  if (isRecord(response) && response['version'] === STATUS_VERSION && hasContent(response))
    return response as Document;
  throw incompatibleServerError(socket);
}

function asDrainStatus(socket: string, body: string): DrainStatus {
  const response = parseJson(body);
  if (isRecord(response) && typeof response['done'] === 'boolean' && typeof response['left'] === 'number')
    return response as DrainStatus;
  throw incompatibleServerError(socket);
}

function incompatibleServerError(socket: string): LbdError {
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

export type AnyVersionStatus = { readonly version: number; readonly lbd: StatusDocument['lbd'] };

/** Returns the status document, or throws if this lbctl cannot render its version. */
export function asStatusDocument(response: AnyVersionStatus): StatusDocument {
  if (response.version !== STATUS_VERSION) {
    const message =
      `cannot show status version ${response.version} of lbd ${response.lbd.version}, expected version ${STATUS_VERSION}; ` +
      'use the lbctl of the same package, or --json';
    throw new LbdError('control.version', message, { fields: { version: response.version } });
  }
  return response as StatusDocument;
}

function isAnyVersionStatus(value: unknown): value is AnyVersionStatus {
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

async function send(
  socket: string,
  method: 'GET' | 'POST',
  path: string,
  timeoutMs: number,
): Promise<string> {
  // Reject an empty socket path, with which node:http would connect to port 80 of this host.
  if (socket === '')
    throw new LbdError('control.no-socket', '--socket: expected the path of a socket, got ""');
  const request = { socketPath: socket, method, timeoutMs, maxBytes: MAX_RESPONSE_BYTES };
  const response = await boundedRequest(`http://localhost${path}`, request).catch((thrown: unknown) => {
    throw thrown instanceof HttpTimeoutError
      ? timeoutError(socket, method, timeoutMs)
      : toControlError(thrown, socket);
  });
  const { status, text: body } = response;
  if (status === 200) return body;
  throw rejectionOf(status, path, body) ?? toControlError(httpError(status, body), socket);
}

function httpError(status: number, body: string): Error {
  return new Error(`HTTP ${status}: ${body.trim().slice(0, 200)}`);
}

/** Converts the daemon's rejection of a request into an error with its message. Returns undefined for any other response. */
function rejectionOf(status: number, path: string, body: string): LbdError | undefined {
  if (status !== 400 && status !== 404 && status !== 409) return undefined;
  const response = parseJson(body);
  const error = isRecord(response) ? response['error'] : undefined;
  if (typeof error !== 'string') return undefined;
  if (status === 404 && isRecord(response) && 'paths' in response) {
    const message = `the running lbd does not support ${path.split('?', 1)[0]}: its version differs from that of lbctl; run "systemctl restart lbd"`;
    return new LbdError('control.unknown-path', message, { fields: { path } });
  }
  return new LbdError('control.request-refused', error.slice(0, MAX_ERROR_LENGTH), { fields: { path } });
}

function timeoutError(socket: string, method: 'GET' | 'POST', timeoutMs: number): LbdError {
  const outcome = method === 'POST' ? ', but may still carry out the command' : '';
  const message = `lbd did not respond on ${socket} within ${timeoutMs / 1000} s${outcome}; ${STATUS_HINT}`;
  return new LbdError('control.timeout', message, { fields: { socket } });
}

function toControlError(thrown: unknown, socket: string): LbdError {
  const [code, message] = explainErrno((thrown as NodeJS.ErrnoException).code, thrown, socket);
  return new LbdError(code, message, { fields: { socket } });
}

function explainErrno(errno: string | undefined, thrown: unknown, socket: string): readonly [string, string] {
  switch (errno) {
    case 'ENOENT':
      return [
        'control.no-socket',
        `no socket ${socket}: lbd is not running here, or listens elsewhere; ${START_HINT}`,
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
        `connection refused on ${socket}: lbd has exited and left its socket behind; ${START_HINT}`,
      ];
    default:
      return ['control.failed', `cannot query lbd on ${socket}: ${errorText(thrown)}; ${STATUS_HINT}`];
  }
}
