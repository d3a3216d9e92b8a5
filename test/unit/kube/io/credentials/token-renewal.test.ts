import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, it } from 'node:test';
import {
  type AccountToken,
  grantedToken,
  parseAccountToken,
  tokenRequestBody,
  tokenRequestPath,
} from '../../../../../src/kube/account-token.ts';
import { ApiClient } from '../../../../../src/kube/io/api-client.ts';
import { Credentials } from '../../../../../src/kube/io/credentials/credentials.ts';
import { readRenewedToken, TokenRenewal } from '../../../../../src/kube/io/credentials/token-renewal.ts';
import { accessManifests, DEFAULT_ACCESS } from '../../../../../src/kube/permissions.ts';
import type { KubeObject } from '../../../../support/apiserver/json.ts';
import { sleep, waitFor } from '../../../../support/wait.ts';
import { Harness, now } from '../../harness.ts';

const LIFE_MS = 10 * 3_600_000;
const ACCOUNT = { namespace: 'kube-system', name: 'lbd' };

let harness: Harness;
let directory: string;
beforeEach(async () => {
  harness = await Harness.start();
  harness.api.load(accessManifests(DEFAULT_ACCESS) as unknown as KubeObject[], { checked: false });
  directory = join(harness.directory, 'state');
});
afterEach(() => harness.close());

/** A token of the ServiceAccount, issued by the API server. */
async function newToken(boundTo?: AccountToken['boundTo']): Promise<string> {
  const answer = await harness.admin('POST', tokenRequestPath(ACCOUNT), tokenRequestBody(LIFE_MS, boundTo));
  const granted = grantedToken(answer, ACCOUNT);
  assert.ok(granted);
  return granted.text;
}

function writeKubeconfig(token: string, path = harness.kubeconfig('lbd')): string {
  const text = readFileSync(path, 'utf8').replace(/^( +token: ).*$/m, `$1${token}`);
  writeFileSync(path, text);
  return path;
}

/** The parts that the daemon has: credentials, a client, and the renewal, whose clock is `ageMs` ahead. */
function renewal(path: string, ageMs: number, wallNow = Date.now) {
  const clock = { ageMs };
  const credentials = new Credentials({
    path,
    context: undefined,
    logger: harness.logger,
    now,
    renewedToken: readRenewedToken(directory),
  });
  const client = new ApiClient(credentials, now);
  const machine = new TokenRenewal({
    client,
    credentials,
    stateDirectory: directory,
    logger: harness.logger,
    wallNow: () => wallNow() + clock.ageMs,
    checkIntervalMs: 10,
  });
  harness.closeWith(async () => {
    await machine.stop();
    credentials.close();
  });
  const sent = async () => (await credentials.current()).headers['authorization']?.replace('Bearer ', '');
  const list = () =>
    client.request({ verb: 'list', resource: 'services', method: 'GET', path: '/api/v1/services' });
  machine.start();
  return { machine, sent, list, clock };
}

async function logged(event: string): Promise<string> {
  return waitFor(async () => harness.logged.find((line) => line.startsWith(event)), {
    describe: `${event} in the log`,
    everyMs: 5,
  });
}

describe('TokenRenewal', () => {
  it('does not renew a token in the first half of its lifetime', async () => {
    const token = await newToken();
    const { machine, sent, list } = renewal(writeKubeconfig(token), LIFE_MS * 0.49);
    await list();
    assert.equal(await sent(), token);
    const status = machine.status();
    assert.equal(status?.account, 'kube-system/lbd');
    assert.ok(Math.abs((status?.expiresInMs ?? 0) - LIFE_MS * 0.51) < 120_000);
    assert.equal(readRenewedToken(directory), undefined);
    assert.deepEqual(harness.logged, []);
  });

  it('renews a token in the second half, uses the new one at once and saves it for the next start', async () => {
    const token = await newToken();
    const path = writeKubeconfig(token);
    const { sent, list } = renewal(path, LIFE_MS * 0.51);
    await logged('kube.token.renewed');
    const kept = readFileSync(join(directory, 'token'), 'utf8').trim();
    assert.notEqual(kept, token);
    assert.equal(statSync(join(directory, 'token')).mode & 0o777, 0o640);
    assert.equal(await sent(), kept);
    await list();
    assert.match(readFileSync(path, 'utf8'), new RegExp(token), 'the kubeconfig stays as it is');
    assert.equal(await renewal(path, 0).sent(), kept);
  });

  it('renews only once if the new token looks old, even when the next check comes in the same millisecond', async () => {
    const frozenMs = Date.now();
    renewal(writeKubeconfig(await newToken()), LIFE_MS * 0.51, () => frozenMs);
    await logged('kube.token.renewed');
    await sleep(200);
    assert.equal(harness.logged.filter((line) => line.startsWith('kube.token.renewed')).length, 1);
  });

  it('binds the new token to the same Secret, so that deleting the Secret revokes both tokens', async () => {
    const secret = { apiVersion: 'v1', kind: 'Secret', name: 'lbd', uid: 'c0ffee' } as const;
    const { sent } = renewal(writeKubeconfig(await newToken(secret)), LIFE_MS * 0.51);
    await logged('kube.token.renewed');
    assert.deepEqual(parseAccountToken((await sent()) ?? '')?.boundTo, secret);
  });

  it('reports why it cannot renew, and tries again later', async () => {
    harness.api.faults.fail(403, { resources: ['serviceaccounts/token'] });
    const token = await newToken().catch(() => undefined);
    assert.equal(token, undefined);
    harness.api.faults.clear();
    const { machine, clock } = renewal(writeKubeconfig(await newToken()), LIFE_MS * 0.1);
    const said =
      'serviceaccounts "lbd" is forbidden: User "lbd" cannot create resource "serviceaccounts/token" in API group ""';
    harness.api.faults.fail(403, { resources: ['serviceaccounts/token'] }, 'Forbidden', said);
    clock.ageMs = LIFE_MS * 0.6;
    await logged('problem');
    assert.match(
      machine.status()?.error ?? '',
      /^cannot create serviceaccounts\/token: 403 .* \(.* grant verb create on serviceaccounts\/token\)$/,
    );
    assert.equal(machine.status()?.isLate, false);
    harness.api.faults.clear();
    clock.ageMs = LIFE_MS * 0.85;
    await logged('kube.token.renewed');
    await waitFor(async () => machine.status()?.error === undefined, {
      describe: 'the error to go',
    });
  });

  it('uses a token that it cannot save, and reports this', async () => {
    mkdirSync(directory);
    mkdirSync(join(directory, 'token'));
    const token = await newToken();
    const { machine, sent, clock } = renewal(writeKubeconfig(token), LIFE_MS * 0.6);
    await logged('problem');
    assert.notEqual(await sent(), token);
    assert.match(machine.status()?.error ?? '', /is in use, but cannot be saved to .*\/state\/token: EISDIR/);
    rmSync(join(directory, 'token'), { recursive: true });
    clock.ageMs = 61_000;
    const kept = await waitFor(async () => readRenewedToken(directory), {
      describe: 'the token in the state directory',
    });
    assert.equal(kept, await sent());
    assert.doesNotMatch(harness.logged.join('\n'), /kube\.token\.renewed/, 'only saved, not renewed again');
  });

  it('returns to the token of the kubeconfig when the server refuses the renewed one', async () => {
    const token = await newToken();
    mkdirSync(directory);
    const claims = JSON.parse(Buffer.from(token.split('.')[1] ?? '', 'base64url').toString());
    const forged = Buffer.from(JSON.stringify({ ...claims, iat: claims.iat + 60 })).toString('base64url');
    writeFileSync(join(directory, 'token'), `e30.${forged}.x`);
    const { sent, list } = renewal(writeKubeconfig(token), 0);
    assert.equal(await sent(), `e30.${forged}.x`);
    await list();
    assert.equal(await sent(), token);
  });

  it('uses a newer kubeconfig instead of the renewed token', async () => {
    const path = writeKubeconfig(await newToken());
    renewal(path, LIFE_MS * 0.6);
    await logged('kube.token.renewed');
    // Tokens have a resolution of one second.
    await waitFor(
      async () =>
        Math.floor(Date.now() / 1000) > Math.floor(statSync(join(directory, 'token')).mtimeMs / 1000),
      {
        describe: 'the next second',
        everyMs: 50,
      },
    );
    const newest = await newToken();
    writeKubeconfig(newest, path);
    assert.equal(await renewal(path, 0).sent(), newest);
  });

  it('does nothing for other kinds of credentials', async () => {
    for (const form of ['token', 'tokenFile', 'exec', 'clientCertificate'] as const) {
      const { machine, list } = renewal(harness.kubeconfig('lbd', form), LIFE_MS);
      await list();
      assert.equal(machine.status(), undefined, form);
    }
  });
});
