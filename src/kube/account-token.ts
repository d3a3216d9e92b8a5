/**
 * Parses ServiceAccount tokens (JWTs, RFC 7519) to decide when to renew them by TokenRequest. lbd does not verify the signature.
 *
 *   issued ────────── half of its lifetime: renew ────────── 80 %: a failure is an error ────────── expired
 *
 * Renewing at half of the lifetime lets a host be switched off for up to the other half and still renew its token.
 */

import { integerOf, recordOf, shortTextOf } from './raw.ts';

export type AccountToken = {
  readonly issuer: string;
  readonly namespace: string;
  /** The name of the ServiceAccount. */
  readonly name: string;
  /** When the token was issued, in milliseconds since the epoch by the API server's clock. */
  readonly issuedAtMs: number;
  readonly expiresAtMs: number;
  /** The object whose deletion revokes the token, if any. */
  readonly boundTo: BoundObject | undefined;
};

/** `boundObjectRef` of a TokenRequest. */
type BoundObject = {
  readonly apiVersion: 'v1';
  readonly kind: 'Pod' | 'Secret' | 'Node';
  readonly name: string;
  readonly uid: string;
};

const MAX_TOKEN_LENGTH = 16_384;
const MAX_EPOCH_S = 8.64e12;
/** The tolerated clock skew. If a token was issued further in the future than this, this host's clock is wrong. */
const CLOCK_SKEW_MS = 60_000;
/** The API server rejects a TokenRequest with a shorter lifetime. */
const MIN_LIFETIME_S = 600;

/** Returns the claims of an expiring ServiceAccount token, or undefined for any other token. Never throws. */
export function parseAccountToken(token: string): AccountToken | undefined {
  const parts = token.split('.');
  if (token.length > MAX_TOKEN_LENGTH || parts.length !== 3) return undefined;
  const claims = recordOf(decodePart(parts[1] ?? ''));
  const subject = /^system:serviceaccount:([^:]+):([^:]+)$/.exec(shortTextOf(claims['sub'], 512) ?? '');
  const issuedAt = integerOf(claims['iat'], 0, MAX_EPOCH_S);
  const expiresAt = integerOf(claims['exp'], 0, MAX_EPOCH_S);
  const [, namespace, name] = subject ?? [];
  if (namespace === undefined || name === undefined || issuedAt === undefined || expiresAt === undefined) {
    return undefined;
  }
  if (expiresAt <= issuedAt) return undefined;
  return {
    issuer: shortTextOf(claims['iss'], 1_024) ?? '',
    namespace,
    name,
    issuedAtMs: issuedAt * 1_000,
    expiresAtMs: expiresAt * 1_000,
    boundTo: boundObject(recordOf(claims['kubernetes.io'])),
  };
}

/** Returns the object that the token is bound to. Pod comes first: a Pod's token also names its Node (pkg/serviceaccount/claims.go). */
function boundObject(claims: Readonly<Record<string, unknown>>): BoundObject | undefined {
  for (const kind of ['Pod', 'Secret', 'Node'] as const) {
    const reference = recordOf(claims[kind.toLowerCase()]);
    const [name, uid] = [shortTextOf(reference['name'], 253), shortTextOf(reference['uid'], 128)];
    if (name !== undefined && uid !== undefined) return { apiVersion: 'v1', kind, name, uid };
  }
  return undefined;
}

function decodePart(part: string): unknown {
  try {
    return JSON.parse(new TextDecoder().decode(Uint8Array.fromBase64(part, { alphabet: 'base64url' })));
  } catch {
    return undefined;
  }
}

/** Whether the renewed token replaces the kubeconfig's token. It must be for the same account, and at least as new. */
export function supersedes(renewed: string, configured: string): boolean {
  const [renewedClaims, configuredClaims] = [parseAccountToken(renewed), parseAccountToken(configured)];
  if (renewedClaims === undefined || configuredClaims === undefined) return false;
  const sameAccount =
    renewedClaims.issuer === configuredClaims.issuer &&
    renewedClaims.namespace === configuredClaims.namespace &&
    renewedClaims.name === configuredClaims.name;
  return sameAccount && renewedClaims.issuedAtMs >= configuredClaims.issuedAtMs;
}

/** Returns when the token is due for renewal, in milliseconds since the epoch. */
export function renewalTimeMs(token: AccountToken): number {
  return token.issuedAtMs + (token.expiresAtMs - token.issuedAtMs) / 2;
}

/** Whether half of the token's lifetime has passed. A token from the future is due too, because this host's clock must be wrong. */
export function isRenewalDue(token: AccountToken, nowMs: number): boolean {
  return nowMs >= renewalTimeMs(token) || nowMs < token.issuedAtMs - CLOCK_SKEW_MS;
}

/** Whether 80 % of the token's lifetime has passed, so that an operator should investigate. */
export function isRenewalLate(token: AccountToken, nowMs: number): boolean {
  return nowMs >= token.issuedAtMs + (token.expiresAtMs - token.issuedAtMs) * 0.8;
}

/** Builds a TokenRequest. A renewal passes the old token's `boundTo`, so that deleting that object revokes both tokens. */
export function tokenRequestBody(
  lifetimeMs: number,
  boundTo?: BoundObject,
): Readonly<Record<string, unknown>> {
  const expirationSeconds = Math.max(MIN_LIFETIME_S, Math.round(lifetimeMs / 1_000));
  return {
    apiVersion: 'authentication.k8s.io/v1',
    kind: 'TokenRequest',
    spec: boundTo === undefined ? { expirationSeconds } : { expirationSeconds, boundObjectRef: boundTo },
  };
}

export function tokenRequestPath({ namespace, name }: Pick<AccountToken, 'namespace' | 'name'>): string {
  const [encodedNamespace, encodedName] = [encodeURIComponent(namespace), encodeURIComponent(name)];
  return `/api/v1/namespaces/${encodedNamespace}/serviceaccounts/${encodedName}/token`;
}

/** Extracts the token from a TokenRequest response. Undefined if it has no token for this account. */
export function grantedToken(
  response: unknown,
  account: Pick<AccountToken, 'namespace' | 'name'>,
): { readonly text: string; readonly token: AccountToken } | undefined {
  const text = shortTextOf(recordOf(recordOf(response)['status'])['token'], MAX_TOKEN_LENGTH);
  const token = text === undefined ? undefined : parseAccountToken(text);
  if (text === undefined || token === undefined) return undefined;
  return token.namespace === account.namespace && token.name === account.name ? { text, token } : undefined;
}

/** The token's state for `lbctl status`. Times are approximate, because this host's clock may differ from the API server's. */
export type TokenStatus = {
  /** `namespace/name` of the ServiceAccount. */
  readonly account: string;
  /** Negative when the token has expired. */
  readonly expiresInMs: number;
  readonly renewsInMs: number;
  /** More than 80 % of the token's lifetime has passed. */
  readonly isLate: boolean;
  readonly error: string | undefined;
};

export function tokenStatus(token: AccountToken, nowMs: number, error: string | undefined): TokenStatus {
  return {
    account: `${token.namespace}/${token.name}`,
    expiresInMs: token.expiresAtMs - nowMs,
    renewsInMs: renewalTimeMs(token) - nowMs,
    isLate: isRenewalLate(token, nowMs),
    error,
  };
}
