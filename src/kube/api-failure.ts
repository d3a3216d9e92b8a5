/** Why a request to the API server failed. */

import { isLoopback } from '../lib/ip.ts';
import { SecretFilter } from '../lib/text/secret-filter.ts';
import { integerOf, recordOf, textOf } from './raw.ts';

export type ApiFailure = {
  /**
   * `http`: an error status. `network`: a connection or TLS error. `protocol`: the response is not from the Kubernetes API.
   * `too-large`: a body or line exceeds its limit. `credentials`: lbd has none to send. `withdrawn`: `maySend` cancelled the request.
   */
  readonly kind: 'http' | 'network' | 'timeout' | 'protocol' | 'too-large' | 'credentials' | 'withdrawn';
  /** The HTTP status, or the code of a Status object in a watch. Undefined if there was no response. */
  readonly status: number | undefined;
  /** metav1.Status.reason: `Forbidden`, `Expired`, `Conflict`. */
  readonly reason: string | undefined;
  readonly message: string;
  readonly retryAfterMs: number | undefined;
  /** Advice for the operator, if lbd knows more than the status code says. */
  readonly remedy?: string | undefined;
};

const MAX_RETRY_AFTER_S = 120;

/** Returns a hint if the kubeconfig's server is a loopback address, as in the default k3s kubeconfig. */
export function loopbackHint(server: string): string | undefined {
  const { hostname } = new URL(server);
  if (!isLoopback(hostname)) return undefined;
  return `${hostname} is this host; if the API server is on another host, put its address in the kubeconfig`;
}

/** The default filter for error responses. It does not know lbd's credentials, so it redacts only text that looks like a secret. */
const GENERIC_SECRET_FILTER = new SecretFilter([]);

/** Describes an HTTP error response. `filter` redacts lbd's credentials from `body`, because a proxy may echo the request. */
export function httpFailure(
  status: number,
  body: unknown,
  retryAfterHeader: string | undefined,
  filter = GENERIC_SECRET_FILTER,
): ApiFailure {
  const record = recordOf(body);
  const details = recordOf(record['details']);
  const seconds =
    (retryAfterHeader !== undefined && /^\d{1,9}$/.test(retryAfterHeader)
      ? Number(retryAfterHeader)
      : undefined) ?? integerOf(details['retryAfterSeconds'], 1, 1e9);
  const redacted = (text: unknown, limit: number) =>
    typeof text === 'string' ? textOf(filter.excerpt(text, limit + 1), limit) : undefined;
  return {
    kind: 'http',
    status,
    reason: redacted(record['reason'], 64),
    message: redacted(record['message'], 512) ?? redacted(body, 256) ?? '',
    retryAfterMs: seconds === undefined ? undefined : Math.min(seconds, MAX_RETRY_AFTER_S) * 1_000,
  };
}

export function otherFailure(kind: Exclude<ApiFailure['kind'], 'http'>, message: string): ApiFailure {
  return { kind, status: undefined, reason: undefined, message, retryAfterMs: undefined };
}

/** Whether the server denied access (401, 403). Other failures may clear without an operator. */
export function isAccessDenied({ status }: ApiFailure): boolean {
  return status === 401 || status === 403;
}

/** Whether a 403 comes from RBAC, not from an admission policy or terminating namespace. A proxy's empty message counts as RBAC. */
export function isMissingRbacRule({ message }: ApiFailure): boolean {
  return message === '' || / cannot \S+ (?:resource|path) /.test(message);
}

/** Formats the request, the response and a remedy: `cannot list services: 403 … (… grant verb list on services)`. */
export function failureText(failure: ApiFailure, verb: string, resource: string): string {
  const attempt = `cannot ${verb} ${resource}`;
  if (failure.status === undefined) return `${attempt}: ${failure.message}`;
  const summary = `${attempt}: ${failure.status} ${failure.message || (failure.reason ?? '')}`.trimEnd();
  if (failure.remedy !== undefined) return `${summary} (${failure.remedy})`;
  if (failure.status === 401) return `${summary} (the API server rejected the credentials in the kubeconfig)`;
  if (failure.status === 403 && /^.{0,200}User "system:anonymous"/.test(failure.message))
    return `${summary} (the API server ignores the credentials in the kubeconfig: use a token or a client certificate)`;
  // An API server answers before it has loaded the RBAC rules, and its denials then look like those of a missing rule.
  if (failure.status === 403 && isMissingRbacRule(failure))
    return `${summary} (normal for a few seconds while the API server starts; if it persists, grant verb ${verb} on ${resource})`;
  return summary;
}
