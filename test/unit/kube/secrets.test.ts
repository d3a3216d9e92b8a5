import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { readPassword } from '../../../src/bgp/io/password.ts';
import { loadConfig } from '../../../src/config/io/load.ts';
import { formatProblem } from '../../../src/config/problem.ts';
import { loadKeys } from '../../../src/election/io/crypto/key-ring.ts';
import { readToken } from '../../../src/ipam/io/external-http.ts';
import { ApiClient } from '../../../src/kube/io/api-client.ts';
import { Credentials } from '../../../src/kube/io/credentials/credentials.ts';
import { errorText } from '../../../src/lib/errors.ts';
import { now } from './harness.ts';

/** Stands in each place of a kubeconfig that can hold a secret, and in places where one is written by mistake. */
const SECRET = 'Kq7vN2xTz9wLmB4r';
const SERVER = 'https://192.0.2.1:6443';
const KUBECONFIG = `apiVersion: v1
current-context: lbd
clusters:
- {name: k, cluster: {server: "${SERVER}"}}
contexts:
- {name: lbd, context: {cluster: k, user: lbd}}
users:
- name: lbd
  user:
    token: ${SECRET}
`;

/** Accepts connections and closes them. */
const server = createServer((socket) => void socket.destroy());
let url: string;
let directory: string;
before(async () => {
  directory = mkdtempSync(join(tmpdir(), 'lbd-secrets-'));
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
});
after(() => {
  rmSync(directory, { recursive: true });
  server.close();
});

function written(text: string): string {
  const path = join(directory, 'secret');
  writeFileSync(path, text, { mode: 0o600 });
  return path;
}

/** All texts about a kubeconfig: thrown errors and log lines. */
async function saidAbout(kubeconfig: string): Promise<string> {
  const said: string[] = [];
  const keep = (fields: object, event: string) => void said.push(`${event} ${JSON.stringify(fields)}`);
  const logger = { debug: keep, info: keep, warn: keep, error: keep, problemsChanged() {} };
  try {
    const path = written(kubeconfig.replace(SERVER, url));
    const credentials = new Credentials({ path, context: undefined, logger, now });
    said.push(credentials.server);
    const request = { verb: 'get', resource: '/version', method: 'GET', path: '/version' } as const;
    await new ApiClient(credentials, now).request(request).finally(() => credentials.close());
  } catch (error) {
    said.push(errorText(error), String(error instanceof Error && error.stack));
  }
  return said.join('\n');
}

const TOKEN_LINE = `    token: ${SECRET}\n`;

describe('messages about files that hold secrets', () => {
  const mistakes: Readonly<Record<string, readonly [string, RegExp]>> = {
    'a tab below the token': [
      KUBECONFIG.replace(TOKEN_LINE, `${TOKEN_LINE}\tcontexts:\n`),
      /line 11, column 1: got a tab/,
    ],
    'a token that reads as an alias': [KUBECONFIG.replace('token: ', 'token: *'), /line 10, .*needs quotes/],
    'a no-break space after a colon': [
      KUBECONFIG.replace('token: ', 'token:\u00a0').replace(`${SECRET}\n`, `${SECRET}\n    x: 1\n`),
      /has the non-ASCII character U\+00A0/,
    ],
    'a token that reads as a tag': [KUBECONFIG.replace('token: ', 'token: !'), /line 10, .*needs quotes/],
    'a token without its closing quote': [KUBECONFIG.replace('token: ', 'token: "'), /line 11, column 1/],
    'a token below a key that lacks its colon': [KUBECONFIG.replace('user:\n', 'user\n'), /line 10, .*": "/],
    'a token instead of the server': [KUBECONFIG.replace(SERVER, SECRET), /expected https:\/\/HOST:PORT/],
    'a password in the address of the server': [
      KUBECONFIG.replace(SERVER, `http://lbd:${SECRET}@192.0.2.1`),
      /names http:\/\/192\.0\.2\.1, which is not encrypted/,
    ],
    'a token instead of the path to its file': [
      KUBECONFIG.replace('token:', 'tokenFile:'),
      /the tokenFile of the kubeconfig names a file that does not exist \(ENOENT\)/,
    ],
    'a token with dots instead of the path to its file': [
      KUBECONFIG.replace('token: ', 'tokenFile: eyJh.eyJz/'),
      /the tokenFile of the kubeconfig names a file that does not exist \(ENOENT\)/,
    ],
    'a key with a slash at its start instead of the path to its file': [
      KUBECONFIG.replace('token: ', 'client-key: /a/'),
      /the client-key of the kubeconfig names a file that does not exist \(ENOENT\)/,
    ],
    'a key instead of the path to its file': [
      KUBECONFIG.replace('token:', 'client-key:'),
      /the client-key of the kubeconfig .* belongs in client-key-data/,
    ],
    'a long key instead of the path to its file': [
      KUBECONFIG.replace('token: ', `client-key: ${SECRET.repeat(300)}`),
      /the client-key of the kubeconfig .*ENAMETOOLONG/,
    ],
    'a key that is no PEM': [
      KUBECONFIG.replace(
        TOKEN_LINE,
        `    client-certificate-data: ${btoa(SECRET)}\n    client-key-data: ${btoa(SECRET)}\n`,
      ),
      /PEM/,
    ],
    'a plugin that prints its token without JSON': [
      KUBECONFIG.replace(TOKEN_LINE, `    exec: {command: echo, args: [${SECRET}]}\n`),
      /the exec plugin did not return JSON/,
    ],
    'a token that no header can carry': [KUBECONFIG.replace(SECRET, `"${SECRET}\\n\\u20ac"`), /character/],
  };
  for (const [mistake, [text, expected]] of Object.entries(mistakes)) {
    it(`name the mistake without quoting the file: ${mistake}`, async () => {
      const said = await saidAbout(text);
      assert.match(said, expected);
      for (const secret of [SECRET, btoa(SECRET)]) assert.ok(!said.includes(secret), said);
    });
  }

  it('do not quote a gossip key', () => {
    for (const text of [SECRET, `${btoa(SECRET.repeat(2))}x`, `\t"${SECRET}`, `key = ${SECRET}`]) {
      assert.throws(
        () => loadKeys(written(text)),
        (error) => !errorText(error).includes(SECRET),
      );
    }
  });

  it('do not quote a BGP password', () => {
    for (const text of [`${SECRET}\n${SECRET}`, `${SECRET}\u20ac`, SECRET.repeat(6), SECRET.repeat(100)]) {
      assert.throws(
        () => readPassword(written(text)),
        (error) => !errorText(error).includes(SECRET),
      );
    }
  });

  it('do not quote the token of an external IPAM', () => {
    for (const text of [`${SECRET} ${SECRET}`, `${SECRET}\u20ac`, SECRET.repeat(300)]) {
      assert.throws(
        () => readToken(written(text)),
        (error) => !errorText(error).includes(SECRET),
      );
    }
  });

  it('do not quote a secret that the configuration holds in place of its file name', () => {
    for (const [table, key] of [
      ['ipam', 'token_file'],
      ['gossip', 'key_file'],
      ['kubernetes', 'kubeconfig'],
      ['bgp.peer', 'password_file'],
      // No keys of lbd, but what people write.
      ['bgp.peer', 'password'],
      ['ipam', 'token'],
      ['gossip', 'encrypt'],
    ] as const) {
      const header = table === 'ipam' || table === 'bgp.peer' ? `[[${table}]]` : `[${table}]`;
      const number = '1234567890';
      const unquoted = [SECRET, `"${SECRET}`, `'${SECRET}"`, `x ${SECRET}`, number, number.repeat(2)];
      for (const value of [`"${SECRET}"`, `["${SECRET}"]`, ...unquoted]) {
        const loaded = loadConfig(written(`${header}\n${key} = ${value}\n`));
        assert.ok(!loaded.ok);
        const said = loaded.error.map(formatProblem).join('\n');
        assert.match(said, /:2/);
        assert.ok(!said.includes(SECRET) && !said.includes(number), said);
      }
    }
  });

  it('do not quote a kubeconfig or a key that was given as the configuration', () => {
    for (const text of [KUBECONFIG, `${btoa(SECRET.repeat(2))}\n`, `${SECRET}+/${SECRET}=\n`]) {
      const loaded = loadConfig(written(text));
      assert.ok(!loaded.ok);
      const said = loaded.error.map(formatProblem).join('\n');
      assert.ok(!said.includes(SECRET) && !said.includes(btoa(SECRET.repeat(2))), said);
    }
  });
});
