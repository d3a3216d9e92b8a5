import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { chmodSync, chownSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { ControlServer } from '../../../../src/daemon/run/control/control-server.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { shareWithGroup } from '../../../../src/sys/files/group.ts';
import { temporaryDirectory } from '../../../unit/cli/support/fake-daemon.ts';

const needsRoot = process.geteuid?.() !== 0 && 'needs root, to be somebody else';

test('shareWithGroup() gives exactly one more group access to the socket', {
  skip: needsRoot,
}, async (t) => {
  const path = join(temporaryDirectory(t), 'open', 'lbd.sock');
  const server = new ControlServer(path, { documents: {}, commands: {} }, SILENT_LOGGER);
  await server.listen();
  t.after(() => server.close());
  chmodSync(join(path, '..', '..'), 0o711);
  const [own, second, other] = [4_001, 4_002, 4_003];
  chownSync(path, 0, own);
  const mayConnect = (gid: number): boolean => {
    const script = `require('node:net').connect(${JSON.stringify(path)}).on('connect', () => process.exit(0))`;
    const options = { uid: 65_534, gid, cwd: '/', env: {} };
    // Another user may be unable to enter the directory of `process.execPath`, as in a clone under /root.
    return spawnSync('/proc/self/exe', ['--eval', script], options).status === 0;
  };
  assert.deepEqual([own, second, other].map(mayConnect), [true, false, false]);
  shareWithGroup(path, second);
  assert.deepEqual([own, second, other].map(mayConnect), [true, true, false]);
});
