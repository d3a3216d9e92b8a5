import assert from 'node:assert/strict';
import { chownSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkUnitAccess } from '../../../../src/cli/check/check-service.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';

const GROUP = 4_711;
const KUBECONFIG = `clusters: [{name: c, cluster: {server: "https://192.0.2.1:6443"}}]
users: [{name: u, user: {tokenFile: token}}]
contexts: [{name: x, context: {cluster: c, user: u}}]
current-context: x
`;

test('checkUnitAccess() finds files that root can read and the service cannot', (context) => {
  const [open, hidden] = [temporaryDirectory(context), temporaryDirectory(context)];
  const own = process.getuid?.() === 0 ? [0, GROUP] : undefined;
  const write = (path: string, text: string) => {
    writeFileSync(path, text, { mode: 0o640 });
    if (own !== undefined) chownSync(path, 0, GROUP);
  };
  for (const directory of [open, hidden]) {
    write(join(directory, 'kubeconfig'), KUBECONFIG);
    write(join(directory, 'token'), 'abc');
    write(join(directory, 'keys'), 'abc');
  }
  symlinkSync(join(hidden, 'kubeconfig'), join(open, 'link'));
  const said = (kubeconfig: string, keys: string, more = '') => {
    const text = `${more}[kubernetes]\nkubeconfig = "${kubeconfig}"\n[gossip]\nkey_file = "${keys}"\n`;
    const parsed = parseConfig(text, 'f', { hostName: 'edge' });
    assert.ok(parsed.ok);
    const { remarks } = checkUnitAccess({ ...parsed.value, files: ['f'] }, GROUP, new RegExp(`^${hidden}`));
    return remarks.map((remark) => `${remark.severity}: ${remark.text.split(hidden).join('HIDDEN')}`);
  };
  const unseen = (file: string) =>
    `error: ${file} is hidden from lbd.service, which has no access to HIDDEN: copy it to /etc/lbd (root:lbd, mode 0640) and use that path.`;
  assert.deepEqual(said(`${open}/kubeconfig`, `${open}/keys`), []);
  assert.deepEqual(said(`${hidden}/kubeconfig`, `${hidden}/keys`), [
    unseen('HIDDEN/kubeconfig'),
    unseen('HIDDEN/token'),
    unseen('HIDDEN/keys'),
  ]);
  assert.deepEqual(said(`${open}/link`, `${open}/keys`), [unseen(`${open}/link`)]);
  assert.deepEqual(said(`${open}/kubeconfig`, `${open}/keys`, 'state.directory = "/srv/lbd"\n'), [
    'warning: [state] directory is /srv/lbd: lbd.service can write only to /var/lib/lbd and /run/lbd, unless you add ReadWritePaths= with "systemctl edit lbd".',
  ]);
  const withPlugin = (command: string) => {
    const path = join(open, 'plugin.kubeconfig');
    write(path, KUBECONFIG.replace('tokenFile: token', `exec: {command: ${command}}`));
    return said(path, `${open}/keys`);
  };
  writeFileSync(join(hidden, 'plugin'), '', { mode: 0o755 });
  assert.deepEqual(withPlugin('sh'), []);
  assert.match(
    withPlugin(join(hidden, 'plugin')).join(),
    /^error: lbd\.service cannot find the kubeconfig's exec plugin: /,
  );
  if (own === undefined) return;
  chownSync(join(open, 'token'), 0, 0);
  assert.match(
    said(`${open}/kubeconfig`, `${open}/keys`).join(),
    /^error: \S+\/token is readable only by root, /,
  );
});
