/** Untidy workstations on which kubectl works. One test runs kubectl on each, and another runs its plugin. */

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { startApiServer } from './apiserver/server.ts';
import { connectProxy } from './connect-proxy.ts';
import { EMPTY_STATE, statusConfigMap } from './published-status.ts';

type Environment = Readonly<Record<string, string>>;

type Setup = {
  readonly edit?: (kubeconfig: string) => string;
  /** The text of another file, which comes first in KUBECONFIG. */
  readonly otherFile?: string;
  readonly isPiped?: true;
  /** `PROXY` stands for the proxy's address. */
  readonly env?: Environment;
  readonly usesProxy?: true;
};

const withEntries = (list: string, entries: string) => (text: string) =>
  text.replace(`${list}:\n`, `$&${entries}\n`);
const withoutCa = (setting: string) => (text: string) =>
  text.replace(/certificate-authority-data: .*/, setting);
const HTTPS_PROXY = 'http://PROXY';

const SETUPS: Readonly<Record<string, Setup>> = {
  HTTPS_PROXY: { env: { HTTPS_PROXY }, usesProxy: true },
  'https_proxy without a scheme': { env: { https_proxy: 'PROXY' }, usesProxy: true },
  'a proxy variable that is not a URL': { env: { HTTPS_PROXY: 'ht tp://%' } },
  'proxies for other protocols': { env: { HTTP_PROXY: HTTPS_PROXY, ALL_PROXY: HTTPS_PROXY } },
  'the server in a CIDR of NO_PROXY': { env: { HTTPS_PROXY, NO_PROXY: 'example.test, 0.0.0.1/8' } },
  'another CIDR in NO_PROXY': { env: { HTTPS_PROXY, NO_PROXY: '192.0.2.0/24' }, usesProxy: true },
  'a proxy and a server on loopback': {
    env: { HTTPS_PROXY },
    edit: (text) => text.replace('0.0.0.0', '127.0.0.1'),
  },
  'a half-made context': { edit: withEntries('contexts', '- {name: lba, context: {cluster: "", user: ""}}') },
  'a half-made cluster': { edit: withEntries('clusters', '- {name: new, cluster: {server: ""}}') },
  'a user without a name': { edit: withEntries('users', '- user: {}') },
  'over a thousand contexts': {
    edit: withEntries(
      'contexts',
      Array.from({ length: 1_001 }, (_, at) => `- {name: c${at}, context: {}}`).join('\n'),
    ),
  },
  'a repeated key': { edit: (text) => `current-context: old\n${text}` },
  'a second document': { edit: (text) => `${text}---\ncurrent-context: old\n` },
  '"yes" as a boolean': { edit: withoutCa('insecure-skip-tls-verify: yes') },
  'a merge key': { edit: withoutCa('<<: {$&}') },
  'a file that is commented out': { otherFile: '# clusters: []\n' },
  'a file with a blank line': { otherFile: '\n' },
  'a file with an empty document': { otherFile: '---\n' },
  'a pipe': { isPiped: true },
};

/** `readStatus` runs a program that gets the ConfigMap `lbd-status`, and rejects if that fails. */
export function testWorkstations(
  program: string,
  readStatus: (env: Environment) => Promise<unknown>,
  skip: string | false = false,
): void {
  for (const [name, { edit = String, otherFile, isPiped, env = {}, usesProxy }] of Object.entries(SETUPS)) {
    test(`${program} works with ${name}`, { skip }, async (context) => {
      const [api, proxy] = [await startApiServer(), await connectProxy()];
      const HOME = mkdtempSync(join(tmpdir(), 'lbd-workstation-'));
      context.after(async () => {
        await Promise.all([proxy.close(), api.close()]);
        rmSync(HOME, { recursive: true });
      });
      api.load([statusConfigMap(EMPTY_STATE)], { checked: false });
      // 0.0.0.0 reaches the loopback interface too, but is not exempt from proxies.
      const text = edit(
        api
          .kubeconfigFor('admin')
          .replace('server: https://127.0.0.1', 'tls-server-name: 127.0.0.1\n    server: https://0.0.0.0'),
      );
      const [file, other] = [join(HOME, 'config'), join(HOME, 'other')];
      if (otherFile !== undefined) writeFileSync(other, otherFile);
      if (isPiped) {
        execFileSync('mkfifo', [file]);
        const writer = spawn('sh', ['-c', 'printf %s "$1" >"$0"', file, text]);
        context.after(() => writer.kill());
      } else writeFileSync(file, text);
      const variables = Object.entries(env).map(([key, value]) => [
        key,
        value.replace('PROXY', `127.0.0.1:${proxy.port}`),
      ]);
      await readStatus({ HOME, KUBECONFIG: `${other}:${file}`, ...Object.fromEntries(variables) });
      assert.equal(proxy.tunnels() > 0, usesProxy === true);
    });
  }
}
