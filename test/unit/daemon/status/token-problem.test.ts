import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findProblems, type ProblemSources } from '../../../../src/daemon/status/status.ts';
import type { TokenStatus } from '../../../../src/kube/account-token.ts';
import type { CertificateStatus } from '../../../../src/kube/io/credentials/tls-material.ts';
import { statusDocument } from '../../cli/support/status-document.ts';
import { toldProblems } from '../support/status-problems.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const TOKEN: TokenStatus = {
  account: 'kube-system/lbd',
  expiresInMs: 10 * HOUR_MS,
  renewsInMs: -HOUR_MS,
  isLate: false,
  error: undefined,
};

function problemsOf(token: TokenStatus | undefined, certificate?: CertificateStatus): readonly string[] {
  const document = statusDocument();
  const kubernetes = { ...document.kubernetes, token, certificate };
  // What else there may be to complain about has nothing in it.
  const sources: ProblemSources = {
    ...document,
    unservedVips: [],
    unwritten: [],
    overwrittenServices: [],
    kubernetes,
    hostName: document.host.name,
    election: undefined,
  };
  return toldProblems(findProblems(sources));
}

test('findProblems() warns when a token cannot be renewed, and reports an error close to its expiry', () => {
  const what = 'the token of the ServiceAccount kube-system/lbd';
  assert.deepEqual(problemsOf(TOKEN), []);
  assert.deepEqual(problemsOf({ ...TOKEN, error: '403' }), [
    `warning: ${what} expires in 10 h and cannot be renewed: 403`,
  ]);
  assert.deepEqual(problemsOf({ ...TOKEN, expiresInMs: 3 * MINUTE_MS, isLate: true, error: '403' }), [
    `error: ${what} expires in 3 min and cannot be renewed: 403`,
  ]);
  assert.deepEqual(problemsOf({ ...TOKEN, expiresInMs: -1, isLate: true }), [
    `error: ${what} has expired: create a new kubeconfig with "lbctl kubeconfig"`,
  ]);
});

test('findProblems() warns when the client certificate ends within days', () => {
  const certificate = { expiresInMs: 30 * HOUR_MS, isLate: true };
  const what = 'warning: the client certificate of the kubeconfig';
  assert.deepEqual(problemsOf(undefined, { ...certificate, isLate: false }), []);
  assert.deepEqual(problemsOf(undefined, certificate), [`${what} expires in 30 h`]);
  assert.deepEqual(problemsOf(undefined, { ...certificate, expiresInMs: -1 }), [`${what} has expired`]);
});
