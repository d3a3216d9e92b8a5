import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  grantedToken,
  isRenewalDue,
  isRenewalLate,
  parseAccountToken,
  renewalTimeMs,
  supersedes,
  tokenRequestBody,
  tokenRequestPath,
  tokenStatus,
} from '../../../src/kube/account-token.ts';
import { fc } from '../fast-check.ts';

const HOUR_S = 3_600;
const CLAIMS = {
  iss: 'https://kubernetes.default.svc',
  sub: 'system:serviceaccount:kube-system:lbd',
  iat: 1_000 * HOUR_S,
  exp: 1_010 * HOUR_S,
};

function jwt(claims: object = {}): string {
  const part = (value: unknown) => Buffer.from(JSON.stringify(value)).toString('base64url');
  return `${part({ alg: 'RS256' })}.${part({ ...CLAIMS, ...claims })}.c2lnbmF0dXJl`;
}

test('parseAccountToken() reads the claims that lbd needs', () => {
  assert.deepEqual(parseAccountToken(jwt()), {
    issuer: 'https://kubernetes.default.svc',
    namespace: 'kube-system',
    name: 'lbd',
    issuedAtMs: 1_000 * HOUR_S * 1_000,
    expiresAtMs: 1_010 * HOUR_S * 1_000,
    boundTo: undefined,
  });
});

test('parseAccountToken() returns undefined for a text that is not a ServiceAccount token with an expiry', () => {
  const cases = [
    '',
    'opaque',
    'a.b.c',
    `${jwt()}.x`,
    jwt({ exp: undefined }),
    jwt({ exp: 'soon' }),
    jwt({ exp: CLAIMS.iat }),
    jwt({ iat: -1 }),
    jwt({ sub: 'admin' }),
    jwt({ sub: 'system:serviceaccount:a:b:c' }),
    jwt({ iss: undefined, x: 'y'.repeat(20_000) }),
  ];
  for (const text of cases) assert.equal(parseAccountToken(text), undefined, text.slice(0, 80));
});

test('parseAccountToken() never throws', async () => {
  await fc.assert(
    fc.property(fc.string(), fc.string(), (head, body) => void parseAccountToken(`${head}.${body}.x`)),
  );
  await fc.assert(
    fc.property(fc.json(), (json) => {
      parseAccountToken(`x.${Buffer.from(json).toString('base64url')}.x`);
    }),
  );
});

test('isRenewalDue() and isRenewalLate() use halves and fifths of the lifetime of a token', () => {
  const token = parseAccountToken(jwt());
  assert.ok(token);
  const at = (hours: number) => token.issuedAtMs + hours * HOUR_S * 1_000;
  assert.equal(renewalTimeMs(token), at(5));
  const cases: readonly (readonly [number, boolean, boolean])[] = [
    [-1_000, true, false],
    [-0.01, false, false],
    [0, false, false],
    [4.99, false, false],
    [5, true, false],
    [7.99, true, false],
    [8, true, true],
    [11, true, true],
  ];
  for (const [hours, due, late] of cases) {
    assert.equal(isRenewalDue(token, at(hours)), due, `due at ${hours}`);
    assert.equal(isRenewalLate(token, at(hours)), late, `late at ${hours}`);
  }
  assert.deepEqual(tokenStatus(token, at(4), 'no'), {
    account: 'kube-system/lbd',
    expiresInMs: 6 * HOUR_S * 1_000,
    renewsInMs: HOUR_S * 1_000,
    isLate: false,
    error: 'no',
  });
});

test('supersedes() is true only for the same account of the same cluster, and not for an older token', () => {
  const cases: readonly (readonly [object, boolean])[] = [
    [{ iat: CLAIMS.iat + 1 }, true],
    [{}, true],
    [{ iat: CLAIMS.iat - 1 }, false],
    [{ iat: CLAIMS.iat + 1, iss: 'https://another' }, false],
    [{ iat: CLAIMS.iat + 1, sub: 'system:serviceaccount:kube-system:other' }, false],
    [{ iat: CLAIMS.iat + 1, sub: 'system:serviceaccount:other:lbd' }, false],
  ];
  for (const [claims, expected] of cases) {
    assert.equal(supersedes(jwt(claims), jwt()), expected, JSON.stringify(claims));
  }
  assert.equal(supersedes(jwt(), 'opaque'), false);
  assert.equal(supersedes('opaque', jwt()), false);
});

test('tokenRequestBody() asks for the same lifetime again, and for at least the minimum of the API', () => {
  assert.deepEqual(tokenRequestBody(36_000_000)['spec'], { expirationSeconds: 36_000 });
  assert.deepEqual(tokenRequestBody(1_000)['spec'], { expirationSeconds: 600 });
  const path = tokenRequestPath({ namespace: 'kube-system', name: 'lbd' });
  assert.equal(path, '/api/v1/namespaces/kube-system/serviceaccounts/lbd/token');
});

test('a renewed token is bound to the same object as the one before', () => {
  const [pod, secret, node] = ['p', 's', 'n'].map((name) => ({ name, uid: `uid-${name}` }));
  const cases: readonly (readonly [object, object | undefined])[] = [
    [{ secret }, { apiVersion: 'v1', kind: 'Secret', ...secret }],
    [{ node }, { apiVersion: 'v1', kind: 'Node', ...node }],
    // The Node of a pod is in its token as well.
    [
      { pod, node },
      { apiVersion: 'v1', kind: 'Pod', ...pod },
    ],
    [{ secret: { name: 's' } }, undefined],
  ];
  for (const [claims, boundObjectRef] of cases) {
    const token = parseAccountToken(jwt({ 'kubernetes.io': { namespace: 'kube-system', ...claims } }));
    const expected = boundObjectRef === undefined ? {} : { boundObjectRef };
    assert.deepEqual(tokenRequestBody(600_000, token?.boundTo)['spec'], {
      expirationSeconds: 600,
      ...expected,
    });
  }
});

test('grantedToken() accepts only a token of the requested account', () => {
  const account = { namespace: 'kube-system', name: 'lbd' };
  assert.equal(grantedToken({ status: { token: jwt() } }, account)?.text, jwt());
  for (const answer of [undefined, {}, { status: {} }, { status: { token: 'x' } }]) {
    assert.equal(grantedToken(answer, account), undefined);
  }
  assert.equal(grantedToken({ status: { token: jwt() } }, { ...account, name: 'other' }), undefined);
});
